package client

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
)

// settlement is an ack, nack, postponement, term, release or extension that the broker has not answered yet.
type settlement struct {
	generation int // Delivery.generation of its record
	item       protocol.Settlement
	done       func(error) // gets the outcome; may be nil
	awaited    bool        // the program waits for the outcome, as in AckSync
}

// needsReport says whether Flush or Close must report it if the settlement fails. A lost extension or release undoes
// no work.
func (s settlement) needsReport() bool {
	return !s.awaited && s.item.Op != protocol.SettleExtend && s.item.Op != protocol.SettleRelease
}

// Limits on settlements sent at once.
const (
	settleFramesMax  = 4                   // SETTLE frames in flight; further settlements collect meanwhile
	settleItemsMax   = 500                 // settlements in one frame
	settleRecordsMax = protocol.SettledMax // records in one frame; a settlement can cover many
)

func (s *settlement) complete(err error) {
	if s.done != nil {
		s.done(err)
	}
}

// settle queues a settlement of a record. done may be nil.
func (d *Delivery) settle(item protocol.Settlement, done func(error)) {
	d.submit(settlement{generation: d.generation, item: item, done: done})
}

// submit updates the state of the delivery, and queues its settlement for the broker. The settlement fails at once if
// the consumer has ended or the delivery is stale.
func (d *Delivery) submit(pending settlement) {
	consumer, item := d.consumer, pending.item
	consumer.mu.Lock()

	// Consume settles a record when its handler returns, even if the handler has done so itself. Ignore the second
	// settlement: after a release, it could hit the next delivery, which has the same attempt number.
	if d.viaConsume && d.settled && !pending.awaited {
		consumer.mu.Unlock()
		return
	}

	// The interruption may have caused the failure, so the record is not charged with it.
	failed := item.Op == protocol.SettleNack || item.Op == protocol.SettleTerm
	if failed && consumer.err == nil && d.interruptedLocked() {
		consumer.mu.Unlock()
		d.Release()
		consumer.reportStale(&pending)
		return
	}

	err := consumer.err
	stale := d.generation != consumer.generation // the group was reset, or the client has changed clusters

	// The consumer has ended, so this ack or nack is lost, and the program must learn of that. Records of Consume are
	// exempt, because Consume gives them back when it ends.
	if err != nil && pending.needsReport() && !d.settled && !d.viaConsume {
		consumer.leaveUnansweredLocked()

		// After Close the program knows that its records have returned, so only Flush fails, and Client.Close does not.
		if err != ErrClosed {
			consumer.failures.add(consumer.unanswered)
		}
	}
	d.settled = d.settled || item.Op != protocol.SettleExtend

	switch {
	case item.Op == protocol.SettleRelease && d.state != started:
		// The delivery is over. The record may have come again with the same attempt number, and must not be released.
		stale = true
	case item.Op == protocol.SettleRelease:
		// Stop holding the record at once. If the release is lost, the next list of held records omits the record, which
		// releases it, too.
		consumer.dropLocked(d)
	case item.Op != protocol.SettleExtend:
		// The record stays held until the broker answers, so that a reconnect keeps its lease.
		consumer.doneLocked(d)
	}

	if err == nil && !stale {
		consumer.queueLocked(&pending)
	}
	ready := consumer.readyLocked()
	consumer.mu.Unlock()

	// Callbacks run without the lock.
	switch {
	case err != nil:
		pending.complete(err)
	case stale:
		consumer.reportStale(&pending)
	case ready:
		consumer.send()
	}
}

func (c *Consumer) queueLocked(pending *settlement) {
	if !c.mergeLocked(pending) {
		c.unsent = append(c.unsent, *pending)
	}
}

// withoutReleases removes the releases from a frame that must be sent again. They may have taken effect, and a repeated
// release could hit the next delivery, which has the same attempt number.
func withoutReleases(list []settlement) []settlement {
	return slices.DeleteFunc(list, func(w settlement) bool { return w.item.Op == protocol.SettleRelease })
}

// mergeLocked merges an ack or an extension into the last unsent settlement, if their records are consecutive and
// neither has a callback. It reports whether it did.
func (c *Consumer) mergeLocked(pending *settlement) bool {
	mergeable := pending.item.Op == protocol.SettleAck || pending.item.Op == protocol.SettleExtend
	if len(c.unsent) == 0 || pending.done != nil || !mergeable {
		return false
	}

	// Build the item that would continue the last one, and compare all fields at once.
	last := &c.unsent[len(c.unsent)-1]
	next := last.item
	next.Offset += int64(next.Count)
	next.Count = pending.item.Count
	if last.done != nil || next != pending.item || last.item.Count == settleRecordsMax {
		return false
	}

	last.item.Count++
	return true
}

// readyLocked reports whether something can be sent.
func (c *Consumer) readyLocked() bool {
	return c.accepted && len(c.unsent) > 0 && c.inFlight < settleFramesMax
}

// send sends queued settlements, a few frames at a time.
func (c *Consumer) send() {
	c.mu.Lock()
	for c.readyLocked() {
		s, sent := c.sess, c.nextFrameLocked()
		m := &protocol.Settle{Sub: c.id}
		for i := range sent {
			m.Items = append(m.Items, sent[i].item)
		}

		// Under the lock, so that no list of the held records overtakes a release.
		if err := s.enqueue(m, func(m protocol.Message, err error) { c.onSettled(s, sent, m, err) }); err != nil {
			c.mu.Unlock()
			c.onSettled(s, sent, nil, err)
			return
		}
	}
	c.mu.Unlock()
}

// nextFrameLocked takes the settlements for the next frame.
func (c *Consumer) nextFrameLocked() []settlement {
	n, records := 0, uint32(0)
	for n < min(len(c.unsent), settleItemsMax) && records+c.unsent[n].item.Count <= settleRecordsMax {
		records += c.unsent[n].item.Count
		n++
	}

	sent := c.unsent[:n:n]
	c.unsent = c.unsent[n:]
	if len(c.unsent) == 0 {
		c.unsent = nil
	}

	c.countInFlightLocked(sent, +1)
	return sent
}

func (c *Consumer) countInFlightLocked(frame []settlement, by int) {
	c.inFlight += by
	if slices.ContainsFunc(frame, settlement.needsReport) {
		c.toReport += by
	}
}

// leaveUnansweredLocked notes that a settlement will get no answer, because the consumer has ended.
func (c *Consumer) leaveUnansweredLocked() {
	c.unanswered = &UnknownOutcomeError{Op: "settle", Resource: c.group,
		Err: fmt.Errorf("the broker has not confirmed some acks or nacks, so their records may be delivered again: %w",
			c.err)}
}

// markEndSeen is called with the error that Consume returns. If that error says why the membership has ended, it also
// covers the settlements that were lost then, so Client.Close need not report them.
func (c *Consumer) markEndSeen(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil && errors.Is(err, c.err) {
		_ = c.failures.report(c.failures.mark())
	}
}

// onSettled handles the answer m to a SETTLE frame, or the error err if the connection was lost first.
func (c *Consumer) onSettled(s *session, sent []settlement, m protocol.Message, err error) {
	failed, _ := m.(*protocol.Error)
	temporary := failed != nil && (retryable(failed) || failed.Code == protocol.CodeNotLeader)
	unknown := failed != nil && failed.Outcome == protocol.OutcomeUnknown
	moved := failed != nil && s.retired.Load() // the membership has moved to the new session
	if err != nil || temporary || unknown || moved {
		// Settling twice is harmless, so repeat the settlements once the consumer has rejoined. Releases are the exception:
		// see withoutReleases.
		c.sendAgain(s, withoutReleases(sent))
		if failed != nil {
			c.onRefused(s, failed) // rejoins or ends the consumer, unless it has left s
		}
		c.send() // the consumer may have another session by now
		return
	}

	if failed != nil {
		err = translate("settle", c.group, s.welcome.Identity, failed)
		if failed.Code == protocol.CodeLimit { // Nack does not wait for its answer, so tell the program by an event
			c.client.events.put(&LimitedEvent{Text: err.Error()})
		}
	}

	// The answer is final. A settlement is stale if it did not count, as when its record was delivered again.
	stale := c.staleOf(m)
	c.forgetSettled(sent, stale, err)

	// The broker numbers the records across all items of the frame. Checking the last record of each item is enough,
	// because a settlement with a callback has only one.
	number := uint64(0)
	for i := range sent {
		pending := &sent[i]
		number += uint64(pending.item.Count)
		if stale[number-1] {
			c.reportStale(pending)
		} else {
			pending.complete(err)
		}
	}

	c.send()
}

// sendAgain puts the settlements of a failed frame back at the front of the queue, where they wait until the consumer
// has rejoined. They fail instead if they are stale by now, or if the consumer has ended.
func (c *Consumer) sendAgain(s *session, sent []settlement) {
	c.mu.Lock()
	c.countInFlightLocked(sent, -1)
	endErr := c.err

	// Settlements from before a reset of the group are stale. They are the oldest, so they come first.
	staleCount := 0
	for staleCount < len(sent) && sent[staleCount].generation != c.generation {
		staleCount++
	}

	stale := sent[:staleCount]
	sent = sent[staleCount:]
	if endErr == nil {
		c.unsent = append(sent, c.unsent...)
	}
	if c.sess == s {
		c.accepted = false // send nothing more until the next CONSUME is accepted
	}

	c.wakeLocked()
	c.mu.Unlock()

	for i := range stale {
		c.reportStale(&stale[i])
	}

	if endErr != nil {
		for i := range sent {
			sent[i].complete(endErr)
		}
	}
}

// forgetSettled forgets the records that are settled, and those whose lease could not be extended. refusal is
// nil unless the broker has refused the frame.
func (c *Consumer) forgetSettled(sent []settlement, stale map[uint64]bool, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.countInFlightLocked(sent, -1)
	c.confirmedLocked()
	if refusal != nil && c.err == nil && slices.ContainsFunc(sent, settlement.needsReport) {
		c.failures.add(refusal)
	}

	number := uint64(0)
	for i := range sent {
		item := &sent[i].item
		for at := item.Offset; at < item.Offset+int64(item.Count); at++ {
			switch d := c.held.Get(item.ID, at); {
			case d == nil || (*d).number != item.Attempt || item.Op == protocol.SettleRelease:
				// The delivery was dropped already. If the record is held, that is a newer delivery.
			case item.Op != protocol.SettleExtend && (*d).state == finished:
				c.dropLocked(*d)
			case stale[number] && (*d).state == started:
				c.loseLocked(*d)
			}
			number++
		}
	}
	c.wakeLocked()
}

// staleOf returns the records whose settlement did not count, by their numbers in the frame.
func (c *Consumer) staleOf(m protocol.Message) map[uint64]bool {
	a, ok := m.(*protocol.Settled)
	if !ok || len(a.Stale) == 0 {
		return nil
	}
	stale := map[uint64]bool{}
	for _, i := range a.Stale {
		stale[i] = true
	}
	return stale
}
