package client

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// verdict is what happens to a rejected batch.
type verdict uint8

const (
	sendAgain   verdict = iota // it may be in the log: send it again with the same sequences
	renumber                   // it is not in the log: send it again under a higher epoch
	failKnown                  // it is not in the log and never will be
	failUnknown                // the outcome stays unknown
)

// refusal groups the codes by what a client can do about them.
type refusal uint8

const (
	refusedPermanently refusal = iota // the same batch would be refused again
	refusedForNow                     // the same batch may be accepted later
	refusedSequence                   // the broker expects another sequence
	refusedStale                      // the client's data about the topic is out of date
)

func refusalOf(m *protocol.Error) refusal {
	switch c := m.Code; {
	case c == protocol.CodeSequence || c == protocol.CodeFenced:
		return refusedSequence
	case c == protocol.CodeNotFound || c == protocol.CodeRecreated:
		return refusedStale
	case retryable(m):
		return refusedForNow
	}
	return refusedPermanently
}

// classify decides what happens to a batch whose answer is an error.
func (q *batchQueue) classify(b *pubBatch, m *protocol.Error) verdict {
	kind := refusalOf(m)
	switch {
	case m.Outcome == protocol.OutcomeUnknown:
		return sendAgain
	case isOffsetPassed(b.last):
		return failKnown
	case b.unknown:
		return q.classifyUnknown(b, kind)
	case kind == refusedPermanently, kind == refusedStale && q.atomic:
		return failKnown
	}
	return renumber
}

// classifyUnknown decides about a batch whose earlier attempt may be in the log. A refusal of this attempt says nothing
// about the earlier one, with one exception: a refusal because of its sequence, if sequences before it are known to be
// missing. Otherwise the broker may just have forgotten the producer.
func (q *batchQueue) classifyUnknown(b *pubBatch, kind refusal) verdict {
	switch {
	case kind == refusedForNow:
		return sendAgain
	case kind == refusedSequence && q.gap < b.parts[0].Sequence:
		return renumber
	case kind == refusedSequence && q.unresolvedBefore(b):
		return sendAgain
	}
	return failUnknown
}

// takeSentLocked finds the batch that an answer is for. It is nil if nobody waits for the batch any more.
func (s *session) takeSentLocked(id uint64) (*pubBatch, bool) {
	b, ok := s.pubs[id]
	delete(s.pubs, id)
	s.client.producer.drainedLocked(s)
	return b, ok
}

// onPublished completes a batch.
func (p *producer) onPublished(s *session, id uint64, m protocol.PublishedAtomic) error {
	s.sawApplied(m.Applied)
	p.mu.Lock()
	defer p.mu.Unlock()
	b, ok := s.takeSentLocked(id)
	switch {
	case !ok || b != nil && len(m.Offsets) != len(b.parts):
		return fmt.Errorf("%w: %d offsets, request %d", errUnwelcome, len(m.Offsets), id)
	case b == nil:
		return nil
	}
	q := b.queue
	b.answer = m
	p.finishLocked(b, nil)
	q.retry.reset()
	q.settle()
	p.offerLocked(q)
	return nil
}

// onRejected handles an ERROR and reports whether it was the answer to a batch.
func (p *producer) onRejected(s *session, id uint64, m *protocol.Error) bool {
	p.mu.Lock()
	b, ok := s.takeSentLocked(id)
	var stale []*topicState
	if b != nil {
		stale = p.rejectLocked(b, m)
	}
	p.mu.Unlock()
	for _, t := range stale {
		p.ask(s, t)
	}
	return ok
}

// rejectLocked handles an ERROR for a batch. It returns the topics to ask the broker about.
func (p *producer) rejectLocked(b *pubBatch, m *protocol.Error) (stale []*topicState) {
	q, kind := b.queue, refusalOf(m)
	b.last = b.refusal(p.client.identity(), m)
	switch q.classify(b, m) {
	case sendAgain:
		q.setState(b, lost)
		b.unknown = true
		p.pauseLocked(q)
	case renumber:
		q.setState(b, rejected)
		b.unknown = false
		q.leaveGap(b)
		if kind != refusedSequence || b.parts[0].Sequence == 0 { // else it was only rejected because of the one before
			p.pauseLocked(q)
		}
	case failKnown:
		b.outdated = kind == refusedStale
		q.leaveGap(b)
		p.finishLocked(b, b.last)
	case failUnknown:
		q.renumber = true
		p.finishLocked(b, b.unknownOutcome(b.last))
	}
	if kind == refusedStale {
		stale = p.outdateLocked(b)
	}
	q.settle()
	p.offerLocked(q)
	return stale
}

// outdateLocked marks the topics of a batch as out of date. It returns those to ask the broker about; requests for the
// others are already in flight.
func (p *producer) outdateLocked(b *pubBatch) (stale []*topicState) {
	for i := range b.parts {
		if t := p.topics[b.parts[i].Topic]; t != nil && !t.refreshing {
			t.refreshing, t.known = true, make(chan struct{})
			stale = append(stale, t)
		}
	}
	return stale
}

// pauseLocked stops a queue for a while.
func (p *producer) pauseLocked(q *batchQueue) {
	if q.paused {
		return
	}
	q.paused = true
	q.timer = time.AfterFunc(q.retry.next(), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		q.paused = false
		p.offerLocked(q)
	})
}
