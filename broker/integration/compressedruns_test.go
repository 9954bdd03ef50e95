package integration

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestOnlyAWholeBatchStaysCompressed publishes four compressed batches. A reader must get the stored blob of a batch
// only if it is to get every record in it.
func TestOnlyAWholeBatchStaysCompressed(t *testing.T) {
	const count = 100 // records in each batch
	wanted := []batch.Header{{Name: "kind", Value: []byte("wanted")}}
	fiftieth := []batch.Record{
		{Headers: wanted},
		{Headers: wanted, TTL: time.Second},
		{},
		{Headers: wanted, TTL: time.Hour},
	}
	topics := []string{"t"}

	for _, c := range []struct {
		name    string
		feature string
		filters []protocol.HeaderFilter
		open    protocol.Message
		want    []string
	}{
		{"subscription", protocol.FeatureZstdRuns, nil,
			&protocol.Subscribe{Sub: 1, Patterns: topics, Start: protocol.StartOffset, Value: 3, CreditBytes: 1 << 30,
				CreditRecords: 1 << 30},
			[]string{"3+97", "100+50", "151+49", "200+100 zstd", "300+100 zstd"}},
		{"group with a filter", protocol.FeatureZstdRuns, []protocol.HeaderFilter{{Name: "kind", Value: []byte("wanted")}},
			&protocol.Consume{Sub: 1, Group: "g", Window: 4 * count},
			[]string{"0+100 zstd", "100+50", "151+49", "200+50", "251+49", "300+100 zstd"}},
		{"earlier client", protocol.FeatureZstd, nil,
			&protocol.Consume{Sub: 1, Group: "g", Window: 4 * count},
			[]string{"0+100", "100+50", "151+49", "200+100", "300+100"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := brokertest.Start(t, brokertest.Options{Memory: true})
				r := n.Connect(t, n.PKI.Client("a"))
				r.Hello(protocol.FeaturePlain, c.feature)

				for _, odd := range fiftieth {
					records := slices.Repeat([]batch.Record{{Headers: wanted}}, count)
					records[50] = odd

					var blob []byte
					for i := range records {
						blob = batch.AppendRecord(blob, &records[i])
					}
					blob, _ = new(batch.Compressor).Append(nil, blob)
					r.Request(&protocol.PlainPublish{Topic: "t", Batches: []protocol.PlainBatch{{Count: count, Records: blob}}})
				}
				time.Sleep(time.Minute)

				r.Request(&protocol.GroupCreate{Name: "g", Spec: protocol.GroupSpec{Topics: topics, Filters: c.filters},
					Start: protocol.StartEarliest})
				r.Request(c.open)

				if got := receiveRuns(t, r, 4*count); !slices.Equal(got, c.want) {
					t.Errorf("got the runs %q, want %q", got, c.want)
				}
			})
		})
	}
}

// receiveRuns describes the runs up to an offset, and checks that each has as many records as it says.
func receiveRuns(t *testing.T, r *brokertest.Raw, end int64) (described []string) {
	for next := int64(0); next < end; {
		var runs []protocol.Run
		switch m := r.Receive().(type) {
		case *protocol.Records:
			runs = m.Runs
		case *protocol.Leased:
			runs = m.Runs
		}

		for _, run := range runs {
			text := fmt.Sprint(run.Offset, "+", run.Count)
			if batch.IsCompressed(run.Records) {
				text += " zstd"
			}
			described = append(described, text)
			next = run.Offset + int64(run.Count)

			info, err := batch.Scan(run.Records, batch.Limits{Bytes: 1 << 20, RecordBytes: 1 << 20, Records: 1000})
			if err != nil || info.Count != run.Count {
				t.Errorf("the run %s has %d records: %v", text, info.Count, err)
			}
		}
	}
	return described
}
