package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
)

// kafkaJVM are the options of Kafka's own start script.
var kafkaJVM = []string{"-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
	"-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15"}

// kafkaServers speak Kafka's protocol, to franz-go with acks=all and idempotence.
type kafkaServers struct {
	with   *settings
	common []kgo.Opt

	runs    int
	topic   string // of the current run
	lingers bool   // its producers wait for more records, as they do by default
}

// startKafka starts Apache Kafka.
func startKafka(ctx context.Context, with *settings, s *servers) (_ system, err error) {
	s.processes, err = apachekafka.Start(ctx, apachekafka.Options{Site: s.site, Nodes: s.nodes, JVM: kafkaJVM,
		Settings: map[string]string{"log.segment.delete.delay.ms": "0"}})
	if err != nil {
		return system{}, err
	}
	return (&kafkaServers{with: with}).system(s, s.nodes[0].Client, "Kafka "+apachekafka.Version)
}

// startWaxwingForKafka starts Waxwing for the same client.
func startWaxwingForKafka(ctx context.Context, with *settings, s *servers) (_ system, err error) {
	for i := range s.nodes {
		if s.nodes[i].Kafka, err = s.ports.Reserve("127.0.0.1"); err != nil {
			return system{}, err
		}
	}
	if _, err := startWaxwing(ctx, with, s); err != nil {
		return system{}, err
	}
	return (&kafkaServers{with: with}).system(s, s.nodes[0].Kafka, "Waxwing")
}

func (k *kafkaServers) system(s *servers, address, version string) (system, error) {
	config, err := s.client.PlainTLS()
	k.common = []kgo.Opt{kgo.SeedBrokers(address), kgo.DialTLSConfig(config), kgo.MetadataMinAge(100 * time.Millisecond)}
	return system{other: k, version: version, address: address, renew: k.renew}, err
}

// admin runs requests on a connection of their own.
func (k *kafkaServers) admin(do func(*kadm.Client) error) error {
	a, err := kadm.NewOptClient(k.common...)
	if err != nil {
		return err
	}
	defer a.Close()
	return do(a)
}

// renew deletes the topic of the last run. Unless j is nil, it creates the next one and waits for its leaders.
func (k *kafkaServers) renew(ctx context.Context, of kind, j *job) error {
	configs := map[string]*string{}
	if of.flush {
		configs["flush.messages"] = new("1")
	}

	return k.admin(func(a *kadm.Client) (err error) {
		if k.topic != "" {
			_, err = a.DeleteTopic(ctx, k.topic)
		}

		k.topic = ""
		if err != nil || j == nil {
			return err
		}

		k.runs++
		k.topic = fmt.Sprint("peers-", k.runs)
		k.lingers = j.window > 1 && j.scenario != bench.Latency // lingering would only delay single records
		if _, err := a.CreateTopic(ctx, int32(k.with.partitions), -1, configs, k.topic); err != nil {
			return err
		}

		return retry(ctx, func() error {
			_, err := k.count(ctx, a)
			return err
		})
	})
}

// count returns the number of records in the topic.
func (k *kafkaServers) count(ctx context.Context, a *kadm.Client) (records int64, _ error) {
	ends, err := a.ListEndOffsets(ctx, k.topic)
	ends.Each(func(end kadm.ListedOffset) { records += end.Offset })
	return records, errors.Join(err, ends.Error())
}

var errKafkaGroups = errors.New("the members of Kafka's groups share partitions, not records")

func (k *kafkaServers) CreateGroup(context.Context, string) error { return errKafkaGroups }

func (k *kafkaServers) Pause(context.Context, string, bool) (uint64, error) { return 0, errKafkaGroups }

func (k *kafkaServers) Dial(context.Context) (bench.Conn, error) {
	options := append([]kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MaxBufferedRecords(2 * inFlightMax), kgo.ProducerBatchCompression(kgo.NoCompression())}, k.common...)
	if k.with.compress {
		options = append(options, kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	}
	if !k.lingers {
		options = append(options, kgo.ProducerLinger(0))
	}
	c, err := kgo.NewClient(options...)
	return &kafkaConn{servers: k, client: c}, err
}

// kafkaConn is also the subscription of its user.
type kafkaConn struct {
	servers *kafkaServers
	client  *kgo.Client
	left    int64 // records until the subscription ends
	fetched *kgo.FetchesRecordIter
}

// kafkaFuture gets the outcome of one record.
type kafkaFuture chan error

func (c *kafkaConn) Publish(ctx context.Context, _ string, partition uint32, body []byte) bench.Future {
	done := make(kafkaFuture, 1)
	c.client.Produce(ctx, &kgo.Record{Topic: c.servers.topic, Partition: int32(partition), Value: bytes.Clone(body)},
		func(_ *kgo.Record, err error) { done <- err })
	return done
}

func (f kafkaFuture) Wait(ctx context.Context) error {
	select {
	case err := <-f:
		f <- err // so that Wait can be called again
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (c *kafkaConn) Subscribe(ctx context.Context, toEnd bool) (_ bench.Subscription, err error) {
	c.left = math.MaxInt64
	if toEnd {
		c.left, err = c.servers.count(ctx, kadm.NewClient(c.client))
	}
	return kafkaReader{c}, err
}

// kafkaReader fetches from the first call of Next on.
type kafkaReader struct{ *kafkaConn }

func (r kafkaReader) Next(ctx context.Context) ([]byte, error) {
	if r.left == 0 {
		return nil, io.EOF
	}
	if r.fetched == nil {
		r.client.AddConsumeTopics(r.servers.topic)
	}

	for r.fetched == nil || r.fetched.Done() {
		fetches := r.client.PollFetches(ctx)
		if fetches.IsClientClosed() {
			return nil, io.EOF
		}
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		r.fetched = fetches.RecordIter()
	}

	r.left--
	return r.fetched.Next().Value, nil
}

func (r kafkaReader) Close() error { return r.kafkaConn.Close(context.Background()) }

func (c *kafkaConn) Join(context.Context, string, int) (bench.Member, error) {
	return nil, errKafkaGroups
}

func (c *kafkaConn) Close(context.Context) error {
	c.client.Close()
	return nil
}
