package recordbatch_test

import (
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/recordbatch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// An old client must get past hidden records without seeing the marker. franz-go refuses a batch that starts below 0.
func TestMarkerForOldClients(t *testing.T) {
	for _, from := range []int64{0, 1, 7} {
		next := from + 3
		w := recordbatch.Writer{Version: 4}
		w.Reset()
		w.EndPart(topic.Offset(from), topic.Offset(next), math.MaxInt)

		var b kmsg.RecordBatch
		if err := b.ReadFrom(w.Bytes()); err != nil {
			t.Fatal(err)
		}
		var marker kmsg.Record
		if err := marker.ReadFrom(b.Records); err != nil {
			t.Fatal(err)
		}

		last := b.FirstOffset + int64(b.LastOffsetDelta)
		if b.FirstOffset < 0 || last != next-1 {
			t.Errorf("from %d to %d: the batch covers the offsets %d to %d", from, next-1, b.FirstOffset, last)
		}
		if at := b.FirstOffset + int64(marker.OffsetDelta); at >= from {
			t.Errorf("from %d: the client sees the marker at offset %d", from, at)
		}
	}
}
