package producerstate

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// window remembers up to WindowBatches batches of one producer in one partition, under its latest epoch there.
// Epochs are per partition: a new epoch in one partition fences the old one there, and does not affect batches to other
// partitions.
type window struct {
	part    *topicstate.LivePartition // Checkpoints do not read this field.
	epoch   uint64
	next    uint64      // the sequence that the next batch must carry
	batches []sentBatch // the oldest first

	// generation is producers.generation at the time when the window was made. If that has risen since, a checkpoint
	// shares the window, and it must be cloned before it changes.
	generation uint64

	// index is the position of the window's producer in producers.byPartition. Checkpoints do not read it, so it may
	// change in a shared window.
	index int

	// ageIndex is the position in producers.byAge. Like index, it may change in a shared window.
	ageIndex int

	// inline is the backing array of batches while they fit, which saves an allocation.
	inline [2]sentBatch
}

// clone returns a copy that may change.
func (w *window) clone(generation uint64) *window {
	c := *w
	c.batches = append(c.inline[:0], w.batches...)
	c.generation = generation
	return &c
}

// sentBatch is one appended batch. Its sequence follows from window.next and the counts after it, because a window
// has no gaps.
type sentBatch struct {
	offset topic.Offset
	timeMs int64
	count  uint32
}

// check returns nil if a batch can be appended, or else its outcome. w is nil if the producer has not written to the
// partition yet.
func (w *window) check(b *PublishBatch) (refusal *apply.BatchResult) {
	switch {
	case w == nil || b.Epoch > w.epoch:
		if b.Sequence == 0 {
			return nil
		}
		return &apply.BatchResult{Status: apply.StatusSequence, Text: fmt.Sprintf(
			"sequence %d, but a new or forgotten producer starts at 0, and so does a new epoch", b.Sequence)}
	case b.Epoch < w.epoch:
		return &apply.BatchResult{Status: apply.StatusFenced, Text: fmt.Sprintf(
			"epoch %d has ended: this producer has started epoch %d in the partition", b.Epoch, w.epoch)}
	case b.Sequence == w.next:
		return nil
	}

	if s, ok := w.find(b.Sequence, b.Info.Count); ok {
		return &apply.BatchResult{Status: apply.StatusDuplicate, Offset: s.offset, TimeMs: s.timeMs}
	}

	return &apply.BatchResult{Status: apply.StatusSequence, Text: fmt.Sprintf(
		"sequence %d with %d records is neither the next (%d) nor a repeat of a remembered batch",
		b.Sequence, b.Info.Count, w.next)}
}

// forgetAcked forgets the batches that cannot be repeated after b: those of an older epoch, and those below b.Acked.
func (w *window) forgetAcked(b *PublishBatch) {
	if b.Epoch > w.epoch {
		w.epoch = b.Epoch
		w.next = 0
	}

	// Walk back from the newest batch. Afterwards, n is the number of acknowledged batches at the front.
	n := len(w.batches)
	for end := w.next; n > 0 && end > b.Acked; n-- {
		end -= uint64(w.batches[n-1].count)
	}
	w.batches = slices.Delete(w.batches, 0, n)

	// Give spare capacity back, because Limits.Batches counts only the length.
	if cap(w.batches) > 2*len(w.batches)+4 {
		w.batches = append(w.inline[:0], w.batches...)
	}
}

// push remembers an appended batch. Unless grow is set, the window forgets its oldest batch to make room.
func (w *window) push(s sentBatch, grow bool) {
	if n := len(w.batches); n >= WindowBatches || n > 0 && !grow {
		w.batches = slices.Delete(w.batches, 0, 1)
	}
	w.batches = append(w.batches, s)
	w.next += uint64(s.count)
}

// find returns the batch with this base sequence and count.
func (w *window) find(sequence uint64, count uint32) (sentBatch, bool) {
	base := w.next
	for i := len(w.batches) - 1; i >= 0 && base > sequence; i-- {
		s := w.batches[i]
		base -= uint64(s.count)
		if base == sequence {
			return s, s.count == count
		}
	}
	return sentBatch{}, false
}
