package client

import (
	"crypto/rand"
	"math"
	"slices"
	"time"
)

// The rules of sending (docs/internals/clients.md).
const (
	eagerBatches = 4        // with fewer batches of a partition in flight, even a small one is sent at once
	eagerBytes   = 64 << 10 // a batch of this size is sent without waiting
	inFlightMax  = 64       // the broker remembers this many batches per producer and partition
)

// noGap is the value of batchQueue.gap while no sequence is known to be missing.
const noGap = math.MaxUint64

// batchQueue sends batches in order. Each partition has one. Each atomic publish in flight also has one, with its own
// producer ID, so that its rejection affects no other batch. All fields are guarded by producer.mu.
//
//	batches   sent sent lost sent rejected | queued queued open
//	                             numbered -^
//
// A batch gets its sequences when it is first sent, and keeps them until its outcome is known, so that the broker
// recognises a repeat. A rejected batch leaves a gap in the sequences, and the broker rejects everything after it. The
// queue then sends nothing new until every sent batch has its outcome. The remaining batches get new sequences from 0,
// under a higher epoch that fences the old ones.
type batchQueue struct {
	topic      *topicState // an atomic queue has a placeholder without a name
	partition  uint32
	atomic     bool // the queue sends atomic publishes and scheduled records, one at a time
	producerID [16]byte

	batches  []*pubBatch // the batches without an outcome, in the order of their records
	numbered int         // batches[:numbered] have sequences
	open     *pubBatch   // the last batch while it still takes records, or nil

	sent, lost, rejected int // how many of batches[:numbered] are in each state

	epoch     uint64
	next      uint64                 // the sequence of the next record
	sequences map[sequenceKey]uint64 // an atomic queue has the next sequence of each partition here instead
	renumber  bool                   // once all answers are in, start a new epoch and assign new sequences
	gap       uint64                 // the lowest sequence of this epoch known not to be in the log, or noGap

	ready  bool // the queue is in producer.ready
	paused bool // the queue backs off after an error, until timer fires
	retry  backoff
	timer  *time.Timer
}

func newBatchQueue(t *topicState, num uint32, producerID [16]byte, epoch uint64) *batchQueue {
	return &batchQueue{topic: t, partition: num, producerID: producerID, epoch: epoch, gap: noGap}
}

// newAtomicQueue returns a queue with a producer ID of its own.
func (p *producer) newAtomicQueue() *batchQueue {
	q := newBatchQueue(&topicState{producer: p}, 0, [16]byte{}, 0)
	q.atomic = true
	q.sequences = map[sequenceKey]uint64{}
	rand.Read(q.producerID[:]) // never fails
	return q
}

// sendable reports whether there is a batch to send now.
func (q *batchQueue) sendable() bool {
	switch {
	case q.paused || q.topic.refreshing:
		return false
	case q.lost > 0:
		return true // even if renumbering is due, which waits for the outcome of these batches
	case q.renumber || q.numbered == len(q.batches) || q.sent >= inFlightMax:
		return false
	}
	return q.sent < eagerBatches+q.topic.producer.trip.steps() || q.urgent()
}

// urgent reports whether the next batch gains nothing by waiting for more records: it is a repeat, closed, or large
// enough. The queue must have a batch to send.
func (q *batchQueue) urgent() bool {
	return q.lost > 0 || q.batches[q.numbered] != q.open || q.open.bytes() >= eagerBytes
}

// push makes b the open batch.
func (q *batchQueue) push(b *pubBatch) {
	b.queue = q
	b.parts[0].Partition = q.partition
	q.batches = append(q.batches, b)
	q.open = b
}

// peek returns the next batch to send. The queue must be sendable.
func (q *batchQueue) peek() *pubBatch {
	if q.lost > 0 {
		return q.batches[slices.IndexFunc(q.batches, func(b *pubBatch) bool { return b.state == lost })]
	}
	return q.batches[q.numbered]
}

// pop marks the next batch as sent, and numbers it if it is new. The queue must be sendable.
func (q *batchQueue) pop() *pubBatch {
	b := q.peek()
	if b.state == lost {
		q.setState(b, sent)
		return b
	}
	if b == q.open {
		q.open = nil
	}

	q.number(b)
	q.setState(b, sent)
	q.numbered++
	return b
}

// sequenceKey identifies a sequence: the broker counts a producer's records per key.
type sequenceKey struct {
	topic       string
	partition   uint32
	incarnation uint64
}

// number gives a batch the next sequences.
func (q *batchQueue) number(b *pubBatch) {
	if !q.atomic {
		p := &b.parts[0]
		p.Incarnation = q.topic.incarnation
		p.Epoch = q.epoch
		p.Sequence = q.next
		p.Acked = q.batches[0].parts[0].Sequence // no batch before the oldest pending one is repeated
		q.next += uint64(p.Count)
		return
	}

	if b.keyed != nil {
		q.numberKeyed(b)
		return
	}

	// An atomic batch is alone in its queue, so every earlier sequence has its outcome.
	for i := range b.parts {
		p := &b.parts[i]
		key := sequenceKey{p.Topic, p.Partition, p.Incarnation}
		if b.schedule != nil {
			key = sequenceKey{} // scheduled records share one sequence, whatever their topic
		}
		p.Epoch = q.epoch
		p.Sequence = q.sequences[key]
		p.Acked = q.sequences[key]
		q.sequences[key] += uint64(p.Count)
	}
}

// setState changes the state of a batch and the counts.
func (q *batchQueue) setState(b *pubBatch, to batchState) {
	q.count(b.state, -1)
	q.count(to, +1)
	b.state = to
}

func (q *batchQueue) count(s batchState, by int) {
	switch s {
	case sent:
		q.sent += by
	case lost:
		q.lost += by
	case rejected:
		q.rejected += by
	}
}

// remove takes a batch whose outcome is known out of the queue.
func (q *batchQueue) remove(b *pubBatch) {
	i := slices.Index(q.batches, b)
	q.count(b.state, -1)
	if b.state != queued {
		q.numbered--
	}
	if b == q.open {
		q.open = nil
	}

	// Reslicing avoids copying a long queue. A short queue is shifted instead, so that it keeps its capacity.
	if i == 0 && len(q.batches) > eagerBatches {
		q.batches[0] = nil
		q.batches = q.batches[1:]
		return
	}
	q.batches = slices.Delete(q.batches, i, i+1)
}

// leaveGap notes that b is not in the log. The broker rejects all later sequences, so the queue must renumber.
func (q *batchQueue) leaveGap(b *pubBatch) {
	q.renumber = true
	q.gap = min(q.gap, b.parts[0].Sequence)
}

// renumberIfDue starts a new epoch if one is needed, and queues the remaining batches to be numbered from 0. It does
// nothing while a sent batch lacks its outcome: under a new sequence, that batch could be stored twice.
func (q *batchQueue) renumberIfDue() {
	if !q.renumber || q.sent+q.lost > 0 {
		return
	}

	for _, b := range q.batches[:q.numbered] {
		b.state = queued
	}

	q.epoch++
	q.numbered = 0
	q.rejected = 0
	q.next = 0
	clear(q.sequences)
	q.renumber, q.gap = false, noGap
}

// connectionLost marks every unanswered batch to be sent again unchanged.
func (q *batchQueue) connectionLost(err error) {
	for _, b := range q.batches[:q.numbered] {
		if b.state == sent {
			q.setState(b, lost)
			b.unknown, b.lastErr = true, err
		}
	}
}

// pendingBefore reports whether a batch before b was sent and has no outcome yet.
func (q *batchQueue) pendingBefore(b *pubBatch) bool {
	for _, a := range q.batches {
		if a == b {
			return false
		}
		if a.state == sent || a.state == lost {
			return true
		}
	}
	return false
}
