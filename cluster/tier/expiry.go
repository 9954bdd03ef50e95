package tier

import (
	"math"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// expiryOf returns a function that gives a cutoff time for each batch of a partition. Records of the batch that have
// expired by that time are not uploaded.
//
// A time to live applies only to the first delivery, so an expired record stays if a group may still retry or replay
// it. A round of erasure that began after its expiry overrides that, as it does on the disks.
func (w *Writer) expiryOf(id topic.PartitionID) func(*batch.Batch) int64 {
	// This visits all groups, which partitions without a time to live need not pay for.
	neededFrom := sync.OnceValue(func() topic.Offset { return firstRedeliverable(w.View, id) })

	return func(b *batch.Batch) int64 {
		if b.MinTTLMs == 0 || b.End() <= neededFrom() {
			return w.NowMs
		}
		return w.View.Erasure().AtMs
	}
}

// firstRedeliverable returns an offset below which no group can retry or replay a record of a partition.
func firstRedeliverable(view *state.View, id topic.PartitionID) topic.Offset {
	first := topic.Offset(math.MaxInt64)
	part, ok := view.Partition(id)
	if !ok {
		return first
	}

	// The groups of a topic that is being restored get their positions only at the end.
	if topicstate.IsHidden(part.Topic) {
		return 0
	}

	for g := range view.Groups("") {
		cursor, _ := view.Cursor(g.ID, id)
		if cursor.Dead > 0 {
			// A replay reads the original of a dead letter, and the state does not know which record that is.
			return 0
		}

		// A member may be working on any unsettled record. A group that has left the topic keeps its retries.
		if g.Spec.Matches(part.Topic) || cursor.MayHaveRetries() {
			first = min(first, cursor.AckFloor)
		}
	}

	return first
}
