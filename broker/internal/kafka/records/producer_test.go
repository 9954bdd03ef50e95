package records

import (
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

func TestNoBatchOvertakesOneThatFoundNoRoom(t *testing.T) {
	var batches oldestBatches
	for key := range uint64(oldestBatchesMax) {
		batches.add(key+1, 0)
	}

	// The first batch of another partition is refused, too. Then one of the others is stored.
	const late = oldestBatchesMax + 1
	batches.add(late, 0)
	batches.stored(batchPosition{key: 1})

	oldest, noted := batches.add(late, 1)
	if oldest {
		t.Error("the second batch counts as the oldest")
	}

	at := batchPosition{key: late, sequence: 1, next: 2, unnoted: !noted}
	if err := new(gaps).answer(at, api.Errorf(api.OutOfOrderSequenceNumber, "a gap")); !api.Temporary(err) {
		t.Errorf("the second batch gets %v, want an error after which a client retries", err)
	}
}
