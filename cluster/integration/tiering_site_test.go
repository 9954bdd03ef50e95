package integration

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// farBucket is a folder that answers late, or not at all.
type farBucket struct {
	bucket.Bucket
	dir   string
	delay atomic.Int64 // of each read
	down  atomic.Bool
	stall atomic.Bool // A read of the tier begins, but gets no byte until its caller gives up.

	trickle atomic.Bool // A read of the tier takes a minute or two, in small steps.

	reads, bytes atomic.Int64 // of the tier's objects
}

var errDown = errors.New("the bucket is down")

func (b *farBucket) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	_, _, inTier := tier.ParseName(name)
	if inTier {
		b.reads.Add(1)
		b.bytes.Add(length)
	}
	if !tick.Pause(ctx, time.Duration(b.delay.Load())) || b.down.Load() {
		return nil, errDown
	}

	body, err := b.Bucket.Get(ctx, name, offset, length)
	if inTier && b.stall.Load() {
		<-ctx.Done()
	}
	if inTier && err == nil && b.trickle.Load() {
		return tricklingBody{body, int(length/100 + 1)}, nil
	}
	return body, err
}

type tricklingBody struct {
	io.ReadCloser
	bytesPerSecond int
}

func (b tricklingBody) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return b.ReadCloser.Read(p[:min(len(p), b.bytesPerSecond)])
}

func (b *farBucket) Put(ctx context.Context, name string, body io.Reader) error {
	if b.down.Load() {
		return errDown
	}
	return b.Bucket.Put(ctx, name, body)
}

// tierSite is a cluster with an archive. Its clients talk to node, which is a follower if there are several.
type tierSite struct {
	*brokertest.Cluster
	t      *testing.T
	bucket *farBucket
	node   *brokertest.Node
	native *client.Client
	kafka  *kafkatest.Client
}

const latency = 50 * time.Millisecond

// withSite runs a test in a bubble. cacheBytes may be 0.
func withSite(t *testing.T, o brokertest.Options, cacheBytes int, test func(*tierSite)) {
	synctest.Test(t, func(t *testing.T) {
		s := &tierSite{t: t, bucket: &farBucket{dir: t.TempDir()}}
		_, public, err := archive.GenerateKey()
		s.must(err)
		recipients, err := archive.ParseRecipients([]string{public})
		s.must(err)
		s.bucket.Bucket, err = bucket.Open("file://" + s.bucket.dir)
		s.must(err)
		s.bucket.delay.Store(int64(latency))
		o.Memory, o.AllPorts, o.Change = true, true, func(o *node.Options) {
			o.Replica.Archive = &cluster.ArchiveOptions{Bucket: s.bucket, URL: "file://" + s.bucket.dir,
				Recipients: recipients, Keep: time.Hour}
			o.Replica.RetainEvery, o.Replica.TierCacheBytes = time.Second, cacheBytes
		}

		s.Cluster = brokertest.StartCluster(t, o)
		s.node = s.Nodes["n1"]
		if o.Nodes > 1 {
			s.node = s.Followers()[0]
		}

		s.native, s.kafka = s.dial("admin"), kafkatest.Dial(t, s.node, "admin")
		test(s)
	})
}

func (s *tierSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *tierSite) dial(name string) *client.Client {
	cert := s.PKI.Client(name)
	c, err := client.Dial(s.t.Context(), client.Options{Servers: []string{s.node.Addr}, Dialer: s.DialContext,
		ServerName: "localhost", CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: s.PKI.RootsPEM(), StayOnServer: true,
		DisableDiscovery: true})
	s.must(err)
	s.t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// create creates a topic whose records move after a second.
func (s *tierSite) create(name string, spec client.TopicSpec) {
	spec.Tiered, spec.LocalAge = true, cmp.Or(spec.LocalAge, time.Second)
	_, err := s.native.Topics().Create(s.t.Context(), name, spec)
	s.must(err)
}

// body returns the body of a record, which begins with its number and cannot be compressed much.
func body(i, size int) []byte {
	b, random := fmt.Appendf(nil, "record-%06d-", i), rand.New(rand.NewPCG(uint64(i), 0))
	for len(b) < size {
		b = append(b, byte('a'+random.IntN(26)))
	}
	return b
}

// publish publishes the records from..end-1 to a topic with one partition.
func (s *tierSite) publish(name string, from, end, size int) {
	set := s.native.NewPublishSet()
	for i := from; i < end; i++ {
		set.Add(s.t.Context(), name, client.Record{Key: []byte{byte(i % 7)}, Body: body(i, size)})
	}
	s.must(set.Wait(s.t.Context()))
}

// now returns a log time after all records so far, and before all later ones.
func (s *tierSite) now() time.Time {
	time.Sleep(5 * time.Millisecond)
	defer time.Sleep(5 * time.Millisecond)
	return time.UnixMilli(s.Leader().Replica.LogTimeMs())
}

func (s *tierSite) partition(name string) topicstate.Partition {
	t, _ := s.node.Replica.View().Topic(topic.Name(name))
	p, _ := s.node.Replica.View().Partition(t.Partitions[0])
	return p
}

// awaitTiered waits until no disk has a record of the topics.
func (s *tierSite) awaitTiered(names ...string) {
	s.t.Helper()
	for _, name := range names {
		poll.Until(s.t, "the offload of "+name, 500*time.Millisecond, poll.Timeout, func() error {
			local := uint64(0)
			for _, n := range s.Nodes {
				s.must(n.Replica.WaitApplied(s.t.Context(), s.Leader().Replica.View().Applied()))
				local += n.StoredBytes(topic.Name(name))
			}

			if local > 0 {
				return fmt.Errorf("%d bytes are still local: %+v", local, s.Leader().Replica.TierStatus())
			}
			return nil
		})

		time.Sleep(500 * time.Millisecond) // Quotas and the leader's own reads follow an offload with a delay.
	}
}

// largestObject returns the file of a topic's largest object.
func (s *tierSite) largestObject(name string) (path string) {
	prefix := tier.Name(s.partition(name).ID, s.partition(name).Tier.Links[0].Table.TierObject)
	files, _ := filepath.Glob(filepath.Join(s.bucket.dir, prefix[:strings.LastIndex(prefix, "/")], "*"))
	var most int64
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && info.Size() > most {
			path, most = file, info.Size()
		}
	}
	return path
}

// read subscribes, and checks that it gets the records from..end-1. A gap is an error.
func read(ctx context.Context, c *client.Client, name string, start client.Start, from, end int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()

	sub, err := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{name}, From: start})
	if err != nil {
		return err
	}
	defer sub.Close()

	for i := from; i < end; i++ {
		m, err := sub.Next(ctx)
		if err != nil {
			return fmt.Errorf("record %d of %s: %w", i, name, err)
		} else if m.Offset != int64(i) || !bytes.Equal(m.Body, body(i, len(m.Body))) || !strings.HasSuffix(m.Publisher,
			"/admin") {
			return fmt.Errorf("got %.20q of %s at offset %d, want record %d", m.Body, m.Publisher, m.Offset, i)
		}
	}

	return nil
}

// fetched is what a Fetch returns for one topic.
type fetched struct {
	code    int16
	low     int64
	records []recordbatchtest.Record
}

// fetch reads committed records of partition 0 of topics, and waits 500 ms as Java's client does.
func (s *tierSite) fetch(offset int64, names ...string) (list []fetched) {
	q := kmsg.NewPtrFetchRequest()
	q.Version = 12
	q.MinBytes = 1
	q.MaxWaitMillis = 500
	q.IsolationLevel = 1
	for _, name := range names {
		p := kmsg.NewFetchRequestTopicPartition()
		p.FetchOffset, p.PartitionMaxBytes = offset, 1<<20
		q.Topics = append(q.Topics, kmsg.FetchRequestTopic{Topic: name, Partitions: []kmsg.FetchRequestTopicPartition{p}})
	}

	for _, t := range kafkatest.Do[*kmsg.FetchResponse](s.kafka, q).Topics {
		records, _ := recordbatchtest.Decode(s.t, t.Partitions[0].RecordBatches)
		list = append(list, fetched{t.Partitions[0].ErrorCode, t.Partitions[0].LogStartOffset, records})
	}
	return list
}

// listOffset asks as Kafka's clients do.
func (s *tierSite) listOffset(name string, ms int64) (offset int64, code int16) {
	a := kafkatest.Do[*kmsg.ListOffsetsResponse](s.kafka, listOffsetRequest(name, ms))
	return a.Topics[0].Partitions[0].Offset, a.Topics[0].Partitions[0].ErrorCode
}

func listOffsetRequest(name string, ms int64) *kmsg.ListOffsetsRequest {
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Timestamp = ms
	return &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1,
		Topics: []kmsg.ListOffsetsRequestTopic{{Topic: name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}}
}

// join creates a group that begins with the first records, and returns a member.
func (s *tierSite) join(name string, spec client.GroupSpec) *client.Consumer {
	_, err := s.native.Groups().Create(s.t.Context(), name, spec, client.Earliest())
	s.must(err)
	k, err := s.native.OpenConsumer(s.t.Context(), name, client.ConsumeOptions{})
	s.must(err)
	s.t.Cleanup(func() { k.Close() })
	return k
}

// consume acknowledges n different records of a topic, each of which must be at its first delivery.
func (s *tierSite) consume(k *client.Consumer, name string, n int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()

	for seen := map[int64]bool{}; len(seen) < n; {
		d, err := k.Next(ctx)
		if err != nil || d.Topic != name || d.Attempt != 1 || seen[d.Offset] ||
			!bytes.Equal(d.Body, body(int(d.Offset), len(d.Body))) {
			s.t.Fatalf("after %d records of %s: %.200v, %v", len(seen), name, fmt.Sprint(d), err)
		}
		seen[d.Offset] = true
		d.Ack()
	}
}
