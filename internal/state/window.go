package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// window remembers up to WindowBatches batches of one producer in one partition, under its latest epoch there.
// Epochs are per partition: a new epoch in one partition fences the old one there, and does not affect batches to other
// partitions.
type window struct {
	part    *partition // no checkpoint reads it
	epoch   uint64
	next    uint64 // the sequence that the next batch must carry
	batches []sent // the oldest first

	// generation of checkpoints in which it was made; a window of an older one is shared with a checkpoint
	generation uint64

	at  int     // of its producer in partition.producers; no checkpoint reads it
	few [2]sent // memory for batches, while they fit
}

// clone returns a copy that may change.
func (w *window) clone(generation uint64) *window {
	c := *w
	c.batches = append(c.few[:0], w.batches...)
	c.generation = generation
	return &c
}

// sent is one appended batch. Its sequence follows from window.next and the counts after it, because a window has no
// gaps.
type sent struct {
	offset topic.Offset
	timeMs int64
	count  uint32
}

// check returns nil if a batch can be appended, or else its outcome. w is nil if the producer has not written to the
// partition yet.
func (w *window) check(b *PublishBatch) (refusal *BatchResult) {
	switch {
	case w == nil || b.Epoch > w.epoch:
		if b.Sequence == 0 {
			return nil
		}
		return &BatchResult{Status: StatusSequence, Text: fmt.Sprintf(
			"sequence %d, but a new or forgotten producer starts at 0, and so does a new epoch", b.Sequence)}
	case b.Epoch < w.epoch:
		return &BatchResult{Status: StatusFenced, Text: fmt.Sprintf(
			"epoch %d has ended: this producer has started epoch %d in the partition", b.Epoch, w.epoch)}
	case b.Sequence == w.next:
		return nil
	}

	if s, ok := w.find(b.Sequence, b.Info.Count); ok {
		return &BatchResult{Status: StatusDuplicate, Offset: s.offset, TimeMs: s.timeMs}
	}

	return &BatchResult{Status: StatusSequence, Text: fmt.Sprintf(
		"sequence %d with %d records is neither the next (%d) nor a repeat of one of the last %d batches",
		b.Sequence, b.Info.Count, w.next, WindowBatches)}
}

// forgetAcked forgets the batches that cannot be repeated after b: those of an older epoch, and those below b.Acked.
func (w *window) forgetAcked(b *PublishBatch) {
	if b.Epoch > w.epoch {
		w.epoch, w.next = b.Epoch, 0
	}
	n := len(w.batches)
	for end := w.next; n > 0 && end > b.Acked; n-- {
		end -= uint64(w.batches[n-1].count)
	}
	w.batches = slices.Delete(w.batches, 0, n)
	if cap(w.batches) > 2*len(w.batches)+4 { // Limits.Batches counts only the length
		w.batches = append(w.few[:0], w.batches...)
	}
}

// push remembers an appended batch. Unless grow is set, the window forgets its oldest batch to make room.
func (w *window) push(s sent, grow bool) {
	if n := len(w.batches); n >= WindowBatches || n > 0 && !grow {
		w.batches = slices.Delete(w.batches, 0, 1)
	}
	w.batches = append(w.batches, s)
	w.next += uint64(s.count)
}

// find returns the batch with this base sequence and count.
func (w *window) find(sequence uint64, count uint32) (sent, bool) {
	base := w.next
	for i := len(w.batches) - 1; i >= 0 && base > sequence; i-- {
		s := w.batches[i]
		base -= uint64(s.count)
		if base == sequence {
			return s, s.count == count
		}
	}
	return sent{}, false
}
