package topicrestore

import (
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

func TestFramerLimitsEachFrameAndAllTogether(t *testing.T) {
	const batches = 400
	b := &batch.Batch{Meta: batch.Meta{Count: 1}, Raw: make([]byte, 64<<10)}

	for _, partitions := range []int{1, 100} {
		waiting := 0
		f := framer{open: make([]frame, partitions)}
		f.send = func(_ uint32, full frame) bool {
			if len(full.batches)*batch.ImportSize(b) > protocol.ImportBytes {
				t.Fatalf("a frame has %d batches, which is too large", len(full.batches))
			}

			waiting -= len(full.batches)
			return true
		}

		for i := range batches {
			waiting++
			err := f.add(uint32(i%partitions), b)
			if err != nil || waiting*len(b.Raw) > gatheredBytesMax {
				t.Fatalf("with %d partitions, %d batches wait in memory: %v", partitions, waiting, err)
			}
		}

		f.flushAll()
		if waiting != 0 {
			t.Errorf("with %d partitions, %d batches were not sent", partitions, waiting)
		}
	}
}
