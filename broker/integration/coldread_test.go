package integration

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const coldRecords, coldRecordBytes = 256, 16 << 10

// withColdTopic runs a test on a node whose topic "cold" has 1 MiB in a sealed segment, and four times as much when it
// is unpacked. Publishers append 1 MiB/s, and other readers use up the share.
func withColdTopic(t *testing.T, test func(*testing.T, *brokertest.Node)) {
	suite.Need(t, suite.Full)
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		const count = 8
		r, body := n.Connect(t, n.PKI.Client("c")), make([]byte, coldRecordBytes)
		r.Hello(protocol.FeatureZstd)
		for i := uint64(0); i < coldRecords; i += count {
			var blob []byte
			for range count {
				rand.Read(body[:len(body)/4])
				blob = batch.AppendRecord(blob, &batch.Record{Body: body})
			}

			blob, _ = new(batch.Compressor).Append(nil, blob)
			if m := r.Request(&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "cold", Sequence: i,
				Count: count, Records: blob}}}); m.Kind() != protocol.KindPublished {
				t.Fatalf("%#v", m)
			}
		}

		r.Close()
		noError(t, n.Replica.Rotate(t.Context()))
		time.Sleep(10 * time.Second)
		defer tick.Start(t.Context(), func(ctx context.Context) {
			for range tick.Every(ctx, 10*time.Millisecond) {
				n.Log.Scheduler().Appended(1 << 20 / 100)
				n.Log.Scheduler().ColdRead(1 << 30)
			}
		})()

		time.Sleep(3 * time.Second) // until the rate has settled
		test(t, n)
	})
}

// TestColdReadersCatchUp: readers that use only a part of each read are twice as fast as the publishers.
func TestColdReadersCatchUp(t *testing.T) {
	withColdTopic(t, func(t *testing.T, n *brokertest.Node) {
		plain, kafka := n.Dial(t, "c"), kafkatest.Dial(t, n, "c")
		for name, read := range map[string]func(from int64) (next int64){
			"without compression": func(from int64) int64 {
				if from == 0 {
					plain.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{"cold"}, Start: protocol.StartEarliest,
						CreditBytes: 1 << 30, CreditRecords: 1 << 30})
				}
				return plain.Receive().(*protocol.Deliver).Parts[0].Next
			},
			"kafka": func(from int64) int64 {
				const most = coldRecordBytes * 5 / 2
				a := kafkatest.Do[*kmsg.FetchResponse](kafka, &kmsg.FetchRequest{Version: 4, MinBytes: 1, MaxBytes: most,
					MaxWaitMillis: 500, Topics: []kmsg.FetchRequestTopic{{Topic: "cold",
						Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: from, PartitionMaxBytes: most}}}}})
				return from + int64(len(a.Topics[0].Partitions[0].RecordBatches)/coldRecordBytes)
			},
		} {
			began := time.Now()
			for at := int64(0); at < coldRecords; {
				at = read(at)
			}
			if took := time.Since(began); took < 400*time.Millisecond || took > 600*time.Millisecond {
				t.Errorf("%s: it took %v to read what is published in a second", name, took)
			}
		}
	})
}

// TestColdReadsHoldUpNoLeases: a member waits neither for its own reads nor for a subscription on its connection.
func TestColdReadsHoldUpNoLeases(t *testing.T) {
	withColdTopic(t, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "c")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		_, err := c.Groups().Create(ctx, "g",
			client.GroupSpec{Topics: []string{"cold"}, AckWait: time.Second, MaxDeliver: 1}, client.Earliest())
		noError(t, err)
		sub, err := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"cold"}, From: client.Earliest()})
		noError(t, err)
		defer sub.Close()

		k, err := c.OpenConsumer(ctx, "g", client.ConsumeOptions{Window: coldRecords})
		noError(t, err)
		defer k.Close()

		began := time.Now()
		for range coldRecords {
			_, err := k.Next(ctx)
			noError(t, err)
		}

		if took := time.Since(began); took >= 100*time.Millisecond {
			t.Errorf("leased records have waited for %v", took)
		}
	})
}
