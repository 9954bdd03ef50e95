package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestPlainSubscription starts inside a compressed batch in which every other record has expired.
func TestPlainSubscription(t *testing.T) {
	const records, start = 20_000, 3
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true})
		var blob []byte
		var want, got []string
		for i := range records {
			r := batch.Record{Body: fmt.Append(nil, i), TTL: time.Duration(i%2) * time.Second}
			blob = batch.AppendRecord(blob, &r)
			if i >= start && r.TTL == 0 {
				want = append(want, fmt.Sprint(i, "=", i))
			}
		}

		blob, _ = new(batch.Compressor).Append(nil, blob)
		r := n.Connect(t, n.PKI.Client("a"))
		r.Hello(protocol.FeaturePlain, protocol.FeatureZstd)
		r.Request(&protocol.PlainPublish{Topic: "t", Batches: []protocol.PlainBatch{{Count: records, Records: blob}}})
		time.Sleep(time.Minute)
		r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{"t"}, Start: protocol.StartOffset, Value: start,
			CreditBytes: 1, CreditRecords: 1})

		for next := int64(0); next < records; {
			m, ok := r.Receive().(*protocol.Records)
			if !ok {
				continue
			}

			for _, run := range m.Runs {
				var record batch.Record
				for c := batch.Records(run.Records); c.Next(&record); run.Offset, run.Count = run.Offset+1, run.Count-1 {
					got = append(got, fmt.Sprint(run.Offset, "=", string(record.Body)))
				}
				if run.Count != 0 || !strings.HasSuffix(run.Publisher, "/client/a") {
					t.Fatalf("%+v", run)
				}
			}

			next = m.Positions[0].Next
			r.Send(&protocol.Credit{Sub: 1, Bytes: m.Bytes, Records: m.Records})
		}

		if !slices.Equal(got, want) {
			t.Errorf("%d records from %q on, want %d from %q on", len(got), got[:min(len(got), 3)], len(want), want[:3])
		}
	})
}

func TestSmallRecordsOfAGroupShareAFrame(t *testing.T) {
	const records = 50
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true})
		c := n.Cluster.Native("a")
		for range records {
			if _, err := c.Publish(t.Context(), "t", client.Record{}); err != nil {
				t.Fatal(err)
			}
		}

		r := n.Dial(t, "a")
		r.Request(&protocol.GroupCreate{Name: "g", Spec: protocol.GroupSpec{Topics: []string{"t"}},
			Start: protocol.StartEarliest})
		r.Request(&protocol.Consume{Sub: 1, Group: "g", Window: records})
		for {
			if m, ok := r.Receive().(*protocol.Leased); ok {
				if len(m.Runs) != records {
					t.Errorf("the first frame has %d runs", len(m.Runs))
				}
				return
			}
		}
	})
}
