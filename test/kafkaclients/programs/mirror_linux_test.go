package programs

import (
	"crypto/tls"
	"fmt"
	"maps"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
)

// TestMirrorMakerMovesRecordsAndOffsets follows the guide for moving from Kafka.
func TestMirrorMakerMovesRecordsAndOffsets(t *testing.T) {
	const section = "kafka.md#MirrorMaker 2"
	r := newRun(t, "mirror", section, nil)
	address, kafka := r.startKafka()
	r.configure(section, "kafka.bootstrap.servers="+address, "listeners=http://"+r.reserve())
	first, ends := time.Now().Add(-time.Hour).Truncate(time.Millisecond), map[int32]int64{}
	input := func(number int) *kgo.Record {
		text := fmt.Append(nil, number)
		return &kgo.Record{Topic: "orders", Partition: int32(number % partitions), Key: text, Value: text,
			Headers: []kgo.RecordHeader{{Key: "number", Value: text}}, Timestamp: first.Add(time.Duration(number) * pace)}
	}

	r.feed = func(number int) {
		written, err := kafka.ProduceSync(r.ctx, input(number)).First()
		r.must(err)
		ends[written.Partition] = written.Offset + 1
	}

	for ; r.fed < partitions; r.fed++ {
		r.feed(r.fed)
	}

	r.commit(kafka, ends) // the group exists before MirrorMaker starts
	start := func() {
		r.java("org.apache.kafka.connect.mirror.MirrorMaker", "application.properties", "--clusters", "waxwing")
	}
	start()
	r.await("it created the topic", func() bool {
		_, err := r.native.Topics().Get(r.ctx, "orders")
		return err == nil
	})

	r.follow(firstNumber, "orders")
	setRetention := kmsg.NewPtrIncrementalAlterConfigsRequest() // it is copied at the second start, if not before
	setRetention.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceName: "orders",
		ResourceType: kmsg.ConfigResourceTypeTopic,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("86400000")}}}}
	_, err := setRetention.RequestWith(r.ctx, kafka)
	r.must(err)
	want := map[int32]int64{}

	for number, m := range r.survive(r.kill, start) {
		in := input(number)
		got := fmt.Sprintf("%d %s %s %d", m.Partition, m.Key, m.Headers, m.EventTime.UnixMilli())
		if want := fmt.Sprintf("%d %s %s %d", in.Partition, in.Key, in.Headers, in.Timestamp.UnixMilli()); got != want {
			t.Fatalf("a copy has the partition, key, headers and time %s, want %s", got, want)
		}
		if m.Offset < want[in.Partition] {
			t.Fatalf("the copy of %d has overtaken an earlier one", number)
		}
		want[in.Partition] = m.Offset + 1
	}

	r.commit(kafka, ends)
	t.Logf("the group is at %v on Kafka, and must come to %v", ends, want)
	waxwing := r.dial(r.cluster.TLS("tester"), r.cluster.KafkaAddresses()...)
	r.await("the group's offsets had arrived", func() bool { return maps.Equal(r.committed(waxwing), want) })
	r.await("the topic's retention had arrived", func() bool {
		topic, err := r.native.Topics().Get(r.ctx, "orders")
		return err == nil && topic.MaxAge == 24*time.Hour
	})
	r.wantNoDenial(r.cluster.IDs...)
}

// startKafka starts one node with a CA of its own, writes MirrorMaker's files for it, and connects.
func (r *run) startKafka() (address string, _ *kgo.Client) {
	site, err := launch.NewSite(r.TempDir(), "kafka.example")
	r.must(err)
	address = r.reserve()
	nodes, err := apachekafka.Start(r.ctx, apachekafka.Options{Site: site, JVM: apachekafka.QuickJVM,
		Nodes:    []launch.Node{{ID: "kafka", Client: address, Peer: r.reserve()}},
		Settings: map[string]string{"num.partitions": fmt.Sprint(partitions), "offsets.topic.num.partitions": "1"}})
	for _, p := range nodes {
		r.Cleanup(p.Kill)
	}

	r.must(err)
	r.must(site.Issue(ca.Request{Name: "client"}))
	files := site.FilesOf("client")
	keystore, err := apachekafka.Keystore(files)
	r.must(err)
	r.must(os.Symlink(keystore, r.cluster.File("kafka-client.pem")))
	r.must(os.Symlink(files.CA, r.cluster.File("kafka-roots.crt")))
	config, err := files.PlainTLS()
	r.must(err)
	return address, r.dial(config, address)
}

func (r *run) dial(config *tls.Config, addresses ...string) *kgo.Client {
	k, err := kgo.NewClient(kgo.SeedBrokers(addresses...), kgo.DialTLSConfig(config), kgo.AllowAutoTopicCreation(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1), kgo.ProducerLinger(0),
		kgo.MaxVersions(kversion.V3_9_0())) // later commits need the ids of topics
	r.must(err)
	r.Cleanup(k.Close)
	return k
}

// commit sets the offsets of the group "billing" in the topic "orders".
func (r *run) commit(k *kgo.Client, offsets map[int32]int64) {
	request := kmsg.NewPtrOffsetCommitRequest()
	request.Group, request.Topics = "billing", []kmsg.OffsetCommitRequestTopic{{Topic: "orders"}}
	for partition, offset := range offsets {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: partition, Offset: offset, LeaderEpoch: -1})
	}
	for next := time.Tick(pace); !maps.Equal(r.committed(k), offsets); <-next { // Kafka first creates its coordinator
		_, _ = request.RequestWith(r.ctx, k)
		r.must(r.ctx.Err())
	}
}

// committed returns these offsets, or none if the broker cannot say.
func (r *run) committed(k *kgo.Client) map[int32]int64 {
	request, offsets := kmsg.NewPtrOffsetFetchRequest(), map[int32]int64{}
	request.Group = "billing"
	if answer, err := request.RequestWith(r.ctx, k); err == nil {
		for _, topic := range answer.Topics {
			for _, p := range topic.Partitions {
				offsets[p.Partition] = p.Offset
			}
		}
	}
	return offsets
}
