package client

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// unroutedOverheadBytes is what an unrouted batch takes of the window, besides its records.
const unroutedOverheadBytes = 512

// unroutedBatch holds consecutive records of a topic whose partitions are not known yet. They have the same key and
// options, so they go to the same partition.
type unroutedBatch struct {
	batch *pubBatch
	key   []byte
	opt   PublishOption
}

// unroutedBatchLocked returns the batch that takes a record of n bytes until its topic is resolved.
func (p *producer) unroutedBatchLocked(t *topicState, key []byte, n int, opt PublishOption) *pubBatch {
	if len(t.unrouted) > 0 {
		u := &t.unrouted[len(t.unrouted)-1]
		if u.opt == opt && (u.key == nil) == (key == nil) && bytes.Equal(u.key, key) && p.takesLocked(u.batch, n) {
			return u.batch
		}
	}
	b := p.newBatchLocked(t.name, n)
	t.unrouted = append(t.unrouted, unroutedBatch{b, bytes.Clone(key), opt})
	p.unrouted++
	return b
}

// routeLocked moves the records of a topic that was resolved to their partitions, in order.
func (p *producer) routeLocked(t *topicState) {
	for _, u := range t.unrouted {
		b := u.batch
		p.gatheredBytes += b.bytes()
		switch q, err := t.pick(u.key, b.bytes(), u.opt); {
		case err != nil:
			p.finishLocked(b, err)
		case p.fitsLocked(q.open, b.parts[0].Count, b.bytes()) && q.open.tick == b.tick:
			q.open.merge(b)
		default:
			q.push(b)
		}
	}

	for _, q := range t.parts {
		if q.open != nil && q.open.merged != nil {
			q.open = nil // the future of a later record would complete before the merged ones
		}
	}

	p.unrouted -= len(t.unrouted)
	t.unrouted = nil
	p.wakeAllLocked()
}

// merge moves the records of other to the end of b. The futures of other complete with b.
func (b *pubBatch) merge(other *pubBatch) {
	to := &b.parts[0]
	from := &other.parts[0]

	// The offset is relative to b, until completeWithMerged adds the offset of b.
	other.stored = append(other.stored, protocol.PublishedBatch{Offset: int64(to.Count)})
	to.Records = append(to.Records, from.Records...)
	to.Count += from.Count
	from.Records = nil
	from.Partition = to.Partition
	b.merged = append(b.merged, other)
}

// completeWithMerged completes the futures of b, and of the batches that were merged into it.
func (b *pubBatch) completeWithMerged() {
	b.complete()
	for _, other := range b.merged {
		other.err = b.err
		if b.split != nil {
			other.split = &split{outcomes: b.split.outcomes[other.stored[0].Offset:]}
		} else if b.err == nil {
			stored := b.stored[0]
			stored.Offset += other.stored[0].Offset
			other.stored[0] = stored
		}
		other.complete()
	}
	b.merged = nil
}

// failUnroutedLocked fails the first n unrouted batches of a topic. They were never sent.
func (p *producer) failUnroutedLocked(t *topicState, n int, err error) {
	for _, u := range t.unrouted[:n] {
		p.finishLocked(u.batch, err)
	}
	p.unrouted -= n
	t.unrouted = slices.Delete(t.unrouted, 0, n)
}

// expireUnroutedLocked ends the unrouted batches that are older than the request timeout.
func (p *producer) expireUnroutedLocked(t *topicState, now time.Time, lastErr error) {
	limit := p.client.opts.RequestTimeout
	n := 0
	for n < len(t.unrouted) && now.Sub(t.unrouted[n].batch.created) > limit {
		n++
	}
	if n == 0 {
		return
	}
	err := fmt.Errorf("publish %q: not sent, the broker has not described the topic: %w", t.name,
		timeoutError(limit, lastErr))
	p.failUnroutedLocked(t, n, err)
}
