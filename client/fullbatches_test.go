package client

import (
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// TestFullBatchesHoldLittleMemory: credit counts only their length, so a broker must not be able to inflate the rest.
func TestFullBatchesHoldLittleMemory(t *testing.T) {
	stored := batch.Append(nil, &batch.Meta{Count: 1}, batch.AppendRecord(nil, &batch.Record{}))
	for _, batches := range [][]byte{nil, stored} {
		got, err := fullBatches(batch.Publishers{make([]byte, 4096)}, batches, 1<<20)
		if err != nil || cap(got) > 4*len(batches) {
			t.Errorf("%d bytes hold %d: %v", len(batches), cap(got), err)
		}
	}
}
