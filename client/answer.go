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

// takeSentLocked finds the batches that an answer is for. There are none if the producer has left the session.
func (s *session) takeSentLocked(id uint64) ([]*pubBatch, bool) {
	batches, ok := s.pubs[id]
	delete(s.pubs, id)
	s.client.producer.sent -= len(batches)
	if s == s.client.producer.sess {
		s.client.producer.trip.answered(id)
	}
	s.client.producer.drainedLocked(s)
	s.client.producer.wakeWriterLocked()
	return batches, ok
}

// partErrors are the errors in an answer, for single batches or names of its request.
type partErrors []protocol.Error

// fit reports whether they are for parts below n, in rising order.
func (list partErrors) fit(n int) bool {
	for i := range list {
		if int64(list[i].Part) >= int64(n) || i > 0 && list[i].Part <= list[i-1].Part {
			return false
		}
	}
	return true
}

// take returns the error of a part, or nil. Call it for every part in order.
func (list *partErrors) take(part int) (m *protocol.Error) {
	if len(*list) > 0 && int((*list)[0].Part) == part {
		m, *list = &(*list)[0], (*list)[1:]
	}
	return m
}

// errTwin replaces the answer that a batch is a repeat, if this process has never sent it before.
var errTwin = protocol.Error{Code: protocol.CodeInvalid, Outcome: protocol.OutcomeRejected,
	Text: "a copy of this process has published other records with the same producer ID, as after the restore of a " +
		"snapshot of its memory; create a new client in each copy"}

// onPublished gives each batch of a frame its outcome.
func (p *producer) onPublished(s *session, id uint64, m *protocol.Published) error {
	s.sawApplied(m.Applied)
	p.mu.Lock()
	defer p.mu.Unlock()

	batches, ok := s.takeSentLocked(id)
	if ok && batches == nil {
		return nil
	}

	failures := partErrors(m.Errors)
	if !ok || len(m.Batches) != len(batches)*len(batches[0].parts) || !failures.fit(len(batches)) {
		return fmt.Errorf("%w: %d offsets and %d errors, request %d", errUnwelcome, len(m.Batches), len(m.Errors), id)
	}

	for i, b := range batches {
		if failure := failures.take(i); failure != nil {
			p.rejectLocked(b, failure)
		} else if m.Batches[i].Duplicate && !b.unknown {
			p.rejectLocked(b, &errTwin)
		} else {
			p.acceptLocked(b, m.Batches[i:i+len(b.parts)])
		}
	}

	p.resolveLocked()
	return nil
}

// onRejected handles an ERROR and reports whether it was the answer to batches.
func (p *producer) onRejected(s *session, id uint64, m *protocol.Error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	batches, ok := s.takeSentLocked(id)
	for _, b := range batches {
		p.rejectLocked(b, m)
	}
	p.resolveLocked()
	return ok
}

// acceptLocked completes a batch that is stored, unless it was abandoned.
func (p *producer) acceptLocked(b *pubBatch, stored []protocol.PublishedBatch) {
	if b.done.completed() {
		return
	}
	q := b.queue
	b.stored = append(b.stored, stored...)
	p.finishLocked(b, nil)
	q.retry.reset()
	q.settle()
	p.offerLocked(q)
}

// rejectLocked handles the error for a batch, unless it was abandoned.
func (p *producer) rejectLocked(b *pubBatch, m *protocol.Error) {
	if b.done.completed() {
		return
	}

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
		p.outdateLocked(b)
	}

	q.settle()
	p.offerLocked(q)
}

// outdateLocked marks the topics of a batch as out of date. resolveLocked then asks the broker about them.
func (p *producer) outdateLocked(b *pubBatch) {
	for i := range b.parts {
		if t := p.topics[b.parts[i].Topic]; t != nil && !t.refreshing {
			t.refreshing = true
			p.asking = append(p.asking, t)
		}
	}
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
