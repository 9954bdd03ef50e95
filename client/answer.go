package client

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// verdict is what the producer does with a batch that the broker answered with an error.
type verdict uint8

const (
	sendAgain   verdict = iota // the batch may be in the log: send it again with the same sequences
	renumber                   // the batch is not in the log: send it again under a higher epoch
	isolate                    // the batch is refused because of some records: send the others again
	failKnown                  // the batch is not in the log and never will be: fail it
	failUnknown                // the client cannot find out whether the batch is in the log: report that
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
	case isOffsetPassed(b.lastErr):
		return failKnown
	case !q.atomic && b.parts[0].Count > 1 && blamesRecord(m, b.parts[0].Count):
		return isolate
	case b.unknown:
		return q.classifyUnknown(b, kind)
	case kind == refusedPermanently, kind == refusedStale && q.atomic:
		// An atomic batch was built for the old incarnation of its topics, so publishAtomic has to build a new one.
		return failKnown
	case m.Code == protocol.CodeOverloaded && q.atomic && !b.expects:
		// publishAtomic waits without a slot, so that a full queue does not block the calls for other topics.
		return failKnown
	}

	return renumber
}

// classifyUnknown decides about a refused batch whose earlier attempt may be in the log. In general, a refusal of this
// attempt says nothing about the earlier one. Even a wrong sequence may only mean that the broker has forgotten the
// producer.
func (q *batchQueue) classifyUnknown(b *pubBatch, kind refusal) verdict {
	switch {
	case kind == refusedForNow:
		return sendAgain
	case kind == refusedSequence && q.gap < b.parts[0].Sequence:
		// A lower sequence is known to be missing from the log, so the broker cannot have accepted any attempt.
		return renumber
	case kind == refusedSequence && q.pendingBefore(b):
		// The outcome of an earlier batch may still decide this one.
		return sendAgain
	}
	return failUnknown
}

// takeSentLocked removes the batches of an answered frame from those in flight, and returns them. It reports false if
// id is not that of a publish. It returns nil and true if the producer has moved to another session since.
func (s *session) takeSentLocked(id uint64) ([]*pubBatch, bool) {
	batches, ok := s.pubs[id]
	delete(s.pubs, id)
	s.client.producer.sentBatches -= len(batches)
	if s == s.client.producer.sess {
		s.client.producer.trip.answered(id)
	}

	s.client.producer.drainedLocked(s)
	s.client.producer.wakeWriterLocked()
	return batches, ok
}

// partErrors are the errors for single parts of a request: batches of a PUBLISH, or names of a TOPIC_RESOLVE.
type partErrors []protocol.Error

// fit reports whether the errors fit a request of n parts: their part numbers must rise, and be below n.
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

// errClonedProducer fails a batch that the broker calls a duplicate, although no earlier attempt of this process can be
// in the log. The broker has then stored other records under these sequences, and an Ack would be false.
var errClonedProducer = protocol.Error{Code: protocol.CodeInvalid, Outcome: protocol.OutcomeRejected,
	Text: "a copy of this process has published other records with the same producer ID, as after the restore of a " +
		"snapshot of its memory; create a new client in each copy"}

// onPublished gives each batch of a frame its outcome.
func (p *producer) onPublished(s *session, id uint64, m *protocol.Published) error {
	s.sawApplied(m.Applied)
	p.mu.Lock()
	defer p.mu.Unlock()

	batches, ok := s.takeSentLocked(id)
	if ok && batches == nil {
		// The producer has left this session, and sends these batches again over the next one.
		return nil
	}

	// The answer has one entry for each part. A frame carries either batches of one part each, or a single atomic batch,
	// so the entries of batch i begin at index i.
	failures := partErrors(m.Errors)
	if !ok || len(m.Batches) != len(batches)*len(batches[0].parts) || !failures.fit(len(batches)) {
		return fmt.Errorf("%w: %d offsets and %d errors, request %d", rpc.ErrUnexpectedResponse, len(m.Batches),
			len(m.Errors), id)
	}

	for i, b := range batches {
		if failure := failures.take(i); failure != nil {
			p.rejectLocked(b, failure)
		} else if m.Batches[i].Duplicate && !b.unknown && b.keyed == nil {
			p.rejectLocked(b, &errClonedProducer)
		} else {
			p.acceptLocked(b, m.Batches[i:i+len(b.parts)])
		}
	}

	// A rejection may have marked topics as out of date.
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
	if b.shortened {
		// The sequences of the records that were taken out stay unused, so no later batch of this epoch is in the log.
		q.gap = min(q.gap, b.parts[0].Sequence+uint64(b.parts[0].Count))
	}

	b.stored = append(b.stored, stored...)
	p.finishLocked(b, nil)

	q.retry.reset()
	q.renumberIfDue()
	p.offerLocked(q)
}

// rejectLocked handles the broker's error for a batch: the batch is sent again, is renumbered, or fails. It does
// nothing if the batch was abandoned, for example after a timeout.
//
// The broker stores a producer's batches only in the order of their sequences, so a batch that is not stored blocks all
// later ones. To renumber is to start a higher epoch, and to give the remaining batches new sequences from 0.
func (p *producer) rejectLocked(b *pubBatch, m *protocol.Error) {
	if b.done.completed() {
		return
	}

	q, kind := b.queue, refusalOf(m)
	b.lastErr = b.refusal(p.client.identity(), m)
	if m.Code == protocol.CodeOverloaded {
		p.noteOverloadedLocked(q)
	}

	switch q.classify(b, m) {
	case sendAgain:
		// The state lost makes the queue repeat the batch unchanged, so that the broker can recognise a duplicate.
		q.setState(b, lost)
		b.unknown = true
		p.pauseLocked(q)
	case renumber:
		q.setState(b, rejected)
		b.unknown = false
		b.shortened = false
		q.leaveGap(b)

		// Back off, unless the batch was rejected only because an earlier one left a gap in the sequences. No gap can precede
		// sequence 0.
		if kind != refusedSequence || b.parts[0].Sequence == 0 {
			p.pauseLocked(q)
		}
	case isolate:
		p.splitLocked(b, m.Refused)
	case failKnown:
		b.outdated = kind == refusedStale // publishAtomic may then build a new batch
		b.overloaded = m.Code == protocol.CodeOverloaded
		q.leaveGap(b)
		p.finishLocked(b, b.lastErr)
	case failUnknown:
		// The client no longer knows which sequence the broker expects, so the next batches need a new epoch.
		q.renumber = true
		p.finishLocked(b, b.unknownOutcome(b.lastErr))
	}

	if kind == refusedStale {
		p.outdateLocked(b)
	}

	// Renumbering waits until no sent batch lacks its outcome, and this one may have been the last. offerLocked then wakes
	// the writer if the queue can send.
	q.renumberIfDue()
	p.offerLocked(q)
}

// outdateLocked marks the topics of a batch as out of date. resolveLocked then asks the broker about them.
func (p *producer) outdateLocked(b *pubBatch) {
	for i := range b.parts {
		if t := p.topics[b.parts[i].Topic]; t != nil && !t.refreshing {
			t.refreshing = true
			p.toResolve = append(p.toResolve, t)
		}
	}
}

// pauseLocked stops a queue from sending until its next backoff delay has passed.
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
