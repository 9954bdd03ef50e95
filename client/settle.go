package client

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
)

// settling is a settlement that has no answer yet.
type settling struct {
	resetCount int // of the delivery
	item       protocol.Settlement
	done       func(error) // nil if nobody waits
	awaited    bool        // a call of the program returns the outcome
}

// needsReport says whether Flush or Close must report it if the settlement fails. A lost extension or release undoes
// no work.
func (s settling) needsReport() bool {
	return !s.awaited && s.item.Op != protocol.SettleExtend && s.item.Op != protocol.SettleRelease
}

// Limits on settlements sent at once.
const (
	settleFrames  = 4
	settleItems   = 500
	settleRecords = protocol.SettledMax
)

func (s *settling) complete(err error) {
	if s.done != nil {
		s.done(err)
	}
}

// settle queues a settlement of a record. done may be nil.
func (d *Delivery) settle(item protocol.Settlement, done func(error)) {
	d.submit(settling{resetCount: d.resetCount, item: item, done: done})
}

func (d *Delivery) submit(w settling) {
	k, item := d.consumer, w.item
	k.mu.Lock()

	// Consume settles a record when its handler returns. If the handler has released it, that could hit the next
	// delivery, which has the same number.
	if d.handled && d.settled && !w.awaited {
		k.mu.Unlock()
		return
	}

	err := k.err
	stale := d.resetCount != k.resetCount
	if err != nil && w.needsReport() && !d.settled && !d.handled { // Consume gives its records back when it ends
		k.leaveUnansweredLocked()
		if err != ErrClosed { // after Close the program knows that its records have returned, so only Flush fails
			k.addFailure(k.unanswered)
		}
	}
	d.settled = d.settled || item.Op != protocol.SettleExtend

	switch {
	case item.Op == protocol.SettleRelease && d.state != started: // it may have come again, with the same number
		stale = true
	case item.Op == protocol.SettleRelease:
		k.dropLocked(d)
	case item.Op != protocol.SettleExtend:
		k.doneLocked(d)
	}
	if err == nil && !stale {
		k.queueLocked(&w)
	}
	ready := k.readyLocked()
	k.mu.Unlock()
	switch {
	case err != nil:
		w.complete(err)
	case stale:
		k.reportStale(&w)
	case ready:
		k.send()
	}
}

func (c *Consumer) queueLocked(w *settling) {
	if !c.joinLocked(w) {
		c.waiting = append(c.waiting, *w)
	}
}

// withoutReleases returns the settlements that may be sent after a list of the held records. That has released records
// by not naming them, and they may come again with the same number.
func withoutReleases(list []settling) []settling {
	return slices.DeleteFunc(list, func(w settling) bool { return w.item.Op == protocol.SettleRelease })
}

// joinLocked merges an ack or an extension with the settlement before it, if their records are consecutive.
func (c *Consumer) joinLocked(w *settling) bool {
	if len(c.waiting) == 0 || w.done != nil || w.item.Op != protocol.SettleAck && w.item.Op != protocol.SettleExtend {
		return false
	}

	last := &c.waiting[len(c.waiting)-1]
	next := last.item
	next.Offset += int64(next.Count)
	next.Count = w.item.Count
	if last.done != nil || next != w.item || last.item.Count == settleRecords {
		return false
	}

	last.item.Count++
	return true
}

// readyLocked reports whether something can be sent.
func (c *Consumer) readyLocked() bool {
	return c.accepted && len(c.waiting) > 0 && c.inFlight < settleFrames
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
func (c *Consumer) nextFrameLocked() []settling {
	n, records := 0, uint32(0)
	for n < min(len(c.waiting), settleItems) && records+c.waiting[n].item.Count <= settleRecords {
		records += c.waiting[n].item.Count
		n++
	}

	sent := c.waiting[:n:n]
	c.waiting = c.waiting[n:]
	if len(c.waiting) == 0 {
		c.waiting = nil
	}

	c.countInFlightLocked(sent, +1)
	return sent
}

func (c *Consumer) countInFlightLocked(frame []settling, by int) {
	c.inFlight += by
	if slices.ContainsFunc(frame, settling.needsReport) {
		c.toReport += by
	}
}

// leaveUnansweredLocked notes that a settlement will get no answer, because the consumer has ended.
func (c *Consumer) leaveUnansweredLocked() {
	c.unanswered = &UnknownOutcomeError{Op: "settle", Resource: c.group,
		Err: fmt.Errorf("settlements without an answer, whose records may be delivered again: %w", c.err)}
}

func (c *Consumer) addFailure(err error) {
	c.client.failuresMu.Lock()
	defer c.client.failuresMu.Unlock()
	c.failures.add(err, 1)
}

// markEndSeen is called with the error of Consume. If that says why the membership has ended, it also stands for the
// settlements that were lost with it.
func (c *Consumer) markEndSeen(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil && errors.Is(err, c.err) {
		report := c.client.beginReport(&c.failures)
		_ = report()
	}
}

// onSettled handles an answer. Settlements that the broker may not have got are sent again, which is harmless.
func (c *Consumer) onSettled(s *session, sent []settling, m protocol.Message, err error) {
	failed, _ := m.(*protocol.Error)
	if err != nil || failed != nil && (retryable(failed) || failed.Outcome == protocol.OutcomeUnknown ||
		failed.Code == protocol.CodeNotLeader || s.retired.Load()) {
		c.sendAgain(s, withoutReleases(sent))
		if failed != nil {
			c.onRefused(s, failed)
		}
		c.send() // it may have another session by now
		return
	}

	if failed != nil {
		err = translate("settle", c.group, s.welcome.Identity, failed)
		if failed.Code == protocol.CodeLimit { // Nack does not wait for an answer
			c.client.events.put(&LimitedEvent{Text: err.Error()})
		}
	}

	stale := c.staleOf(m)
	c.forgetSettled(sent, stale, err)
	number := uint64(0)
	for i := range sent {
		w := &sent[i]
		number += uint64(w.item.Count)
		if stale[number-1] { // a settlement with a waiter has one record
			c.reportStale(w)
		} else {
			w.complete(err)
		}
	}

	c.send()
}

// sendAgain puts settlements back to the front of the queue, until the consumer is a member again.
func (c *Consumer) sendAgain(s *session, sent []settling) {
	c.mu.Lock()
	c.countInFlightLocked(sent, -1)
	end, old := c.err, 0
	for old < len(sent) && sent[old].resetCount != c.resetCount { // the group was reset since; they are in front
		old++
	}

	stale := sent[:old]
	sent = sent[old:]
	if end == nil {
		c.waiting = append(sent, c.waiting...)
	}
	if c.sess == s {
		c.accepted = false
	}

	c.wakeLocked()
	c.mu.Unlock()

	for i := range stale {
		c.reportStale(&stale[i])
	}

	if end != nil {
		for i := range sent {
			sent[i].complete(end)
		}
	}
}

// forgetSettled forgets the records that are settled, and those whose lease could not be extended. refusal is
// nil unless the broker has refused the frame.
func (c *Consumer) forgetSettled(sent []settling, stale map[uint64]bool, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.countInFlightLocked(sent, -1)
	c.confirmedLocked()
	if refusal != nil && c.err == nil && slices.ContainsFunc(sent, settling.needsReport) {
		c.addFailure(refusal)
	}

	number := uint64(0)
	for i := range sent {
		item := &sent[i].item
		for at := item.Offset; at < item.Offset+int64(item.Count); at, number = at+1, number+1 {
			switch d := c.held.Get(item.ID, at); {
			case d == nil || (*d).Attempt != item.Attempt || item.Op == protocol.SettleRelease:
			case item.Op != protocol.SettleExtend && (*d).state == finished:
				c.dropLocked(*d)
			case stale[number] && (*d).state == started:
				c.loseLocked(*d)
			}
		}
	}
	c.wakeLocked()
}

// staleOf finds the records that did not count by their numbers in the frame.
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
