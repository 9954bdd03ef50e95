package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// answer queues SUBSCRIBED.
func (s *subscription) answer(id uint64) {
	c := s.c
	answer := &protocol.Subscribed{}
	for key, cur := range s.cursors {
		answer.Assignments = append(answer.Assignments,
			protocol.Assignment{Topic: string(key.name), Partition: key.partition, Incarnation: uint64(key.incarnation),
				Start: int64(cur.next), End: int64(c.Node.StableEnd(cur.id))})
	}

	answer.Applied = c.Node.Replica.View().Applied() // read last, so that the index covers the ends
	c.Output.Push(answer, id)
	for _, p := range s.staleCursors {
		c.Output.Push(&protocol.Event{Type: protocol.EventRecreated, Sub: s.id, Topic: p.Topic, Partition: p.Partition,
			Value: p.Incarnation, Code: protocol.CodeRecreated, Text: "the topic was deleted"}, 0)
	}
	s.staleCursors = nil
}

// loop delivers until the subscription or its connection ends.
func (s *subscription) loop() {
	for _, cur := range s.cursors {
		s.await(cur)
	}
	if fail := s.repeat(s.runOnce); fail != nil {
		s.report(fail)
	}
	for _, cur := range s.cursors {
		s.stopWaiting(cur)
	}
	s.c.Account.ReleasePositions(len(s.cursors))
	s.c.Node.Metrics.Subscriptions.Dec()
}

// runOnce applies changes of policy and topics, and delivers records as long as the outbox has space. A client that
// does not read gets neither records nor events. The rights are checked against the current policy before each
// delivery.
func (s *subscription) runOnce() *apierror.Error {
	for s.mayDeliver() {
		fail := s.refresh()
		if fail != nil {
			return fail
		}

		buf, release := s.c.AcquireBuffer(s.ctx)
		if buf == nil {
			return nil
		}

		served, fail := s.serve(buf)
		release()
		if !served || fail != nil {
			return fail
		}
		if s.pause > 0 {
			tick.Pause(s.ctx, s.pause)
			s.pause = 0
		}
	}
	return nil
}

// await queues the cursor once its partition has a new record.
func (s *subscription) await(cur *cursor) {
	cur.waiter.From = s.c.Node.WakeFrom(cur.id, cur.next)
	if !s.c.Node.Store.AddWaiter(&cur.waiter) {
		s.enqueue(cur)
	}
}

func (s *subscription) stopWaiting(cur *cursor) {
	s.c.Node.Store.RemoveWaiter(&cur.waiter)
	if cur.stopPending != nil {
		cur.stopPending()
	}
}

// partOverheadBytes is the most that a part of a DELIVER takes besides its topic's name and its batches.
const partOverheadBytes = 48

// delivery is a DELIVER frame while it is filled.
type delivery struct {
	parts   []protocol.DeliverPart
	cursors []*cursor // one for each part
	bytes   int       // of the frame
	cost    credit
	runs    runs // for a client that ReadsPlain
}

// serve fills one frame from the partitions that have records, and reports whether there were any. It reads each
// partition once, so that the partition's events and records keep their order.
func (s *subscription) serve(buffer *[]byte) (served bool, fail *apierror.Error) {
	var d delivery
	*buffer = (*buffer)[:0]
	portion := s.c.DeliveryBytes(ReadBytes)
	for len(d.parts) < protocol.FramePartitionsMax && max(d.bytes, len(*buffer)) < portion/2 && !d.runs.full() {
		cur, most := s.next(d.cost)
		if cur == nil {
			break
		}

		served = true
		if cur.removed {
			continue
		}

		part, fail := s.read(cur, min(most, portion-len(*buffer)), buffer)
		if fail == apierror.ErrPending {
			cur.stopPending = s.reader.Pending.Then(cur.waiter.Wake)
			continue
		} else if fail != nil {
			s.send(&d)
			return true, s.onReadError(cur, fail)
		}

		if part.Next <= int64(cur.next) {
			s.await(cur)
			continue
		}
		if len(part.Batches) > ReadBytes { // it may need a whole frame
			s.send(&d)
			d = delivery{}
		}

		if s.c.ReadsPlain {
			before := d.runs
			if fail := d.runs.add(&s.reader, cur, &part); fail != nil {
				d.runs = before
				s.send(&d)
				return true, s.onReadError(cur, fail)
			}
		}

		d.parts = append(d.parts, part)
		d.cursors = append(d.cursors, cur)
		d.bytes += partOverheadBytes + len(part.Topic) + len(part.Batches)
		d.cost.bytes += int64(len(part.Batches))
		d.cost.records += int64(part.Records)
	}

	s.send(&d)
	return served, nil
}

// read appends the next batches of a partition to buffer.
func (s *subscription) read(cur *cursor, most int, buffer *[]byte) (protocol.DeliverPart, *apierror.Error) {
	var stored []byte
	var next topic.Offset
	var records uint32
	var fail *apierror.Error
	if s.c.ReadsZstd && !s.c.ReadsPlain {
		stored, next, fail = s.reader.Read(cur.id, cur.next, most, buffer)
	} else {
		stored, next, fail = s.reader.readUnpacked(cur.id, cur.next, most, buffer)
	}

	if fail == nil && s.lostUntil(cur) > cur.next { // The state is asked last, so it knows all that the read did.
		fail = ErrTrimmed
	}
	if fail == nil { // if nothing is left, the client still learns the next offset
		s.pause = max(s.pause, s.c.Node.Store.PaceRead(cur.id, cur.next, s.reader.Scanned()))
		stored, records, fail = s.reader.Deliverable(stored)
	}

	return protocol.DeliverPart{Topic: string(cur.key.name), Partition: cur.key.partition,
		Incarnation: uint64(cur.key.incarnation), Next: int64(next), End: int64(s.c.Node.StableEnd(cur.id)),
		Records: records, Batches: stored}, fail
}

// lostUntil returns the end of the records that were given up, if the cursor is among them. Otherwise it returns 0.
func (s *subscription) lostUntil(cur *cursor) topic.Offset {
	view := s.c.Node.Replica.View()
	if view.Tiering().ID == "" {
		return 0
	}

	p, _ := view.Partition(cur.id)
	if lost := p.Tier.NextLost(cur.next); lost.From <= cur.next {
		return lost.End
	}

	return 0
}

// send sends a frame, and puts its partitions at the end of the queue. If the right to the records may have ended since
// it was checked, they are read again after the next check.
func (s *subscription) send(d *delivery) {
	if len(d.parts) == 0 {
		return
	}

	n := s.c.Node
	if s.reader.InForce() {
		if s.c.ReadsPlain {
			s.c.Output.Push(d.runs.frame(s.id, d.parts, d.cost), 0)
		} else {
			m := &protocol.Deliver{Sub: s.id, TimeMs: n.Replica.LogTimeMs(), Parts: d.parts}
			if s.c.ReadsShort && d.cost.records > 1 {
				shorten(m)
			}
			s.c.Output.Deliver(m)
		}

		s.spend(d.cost)
		s.c.CountDelivered(d.cost.records, d.cost.bytes)
		for i, cur := range d.cursors {
			cur.next = topic.Offset(d.parts[i].Next)
		}
	}

	for _, cur := range d.cursors {
		s.await(cur)
	}
}

// shorten makes the batches of a frame share their publishers. Credit still counts them in full.
func shorten(m *protocol.Deliver) {
	var s batch.Shortener
	for i := range m.Parts {
		p := &m.Parts[i]
		p.Batches = s.Append(p.Batches[:0], p.Batches)
	}
	m.Publishers = s.Publishers
}

// onReadError returns the error of a read if it ends the subscription.
func (s *subscription) onReadError(cur *cursor, fail *apierror.Error) *apierror.Error {
	switch fail {
	case errGone:
		s.leave(cur)
		return nil
	case ErrTrimmed:
		p, _ := s.c.Node.Replica.View().Partition(cur.id)
		next := max(p.Low, s.lostUntil(cur))
		if next <= cur.next { // its topic was deleted just now
			s.leave(cur)
			return nil
		}

		s.c.Output.Push(&protocol.Event{Type: protocol.EventGap, Sub: s.id, Topic: string(cur.key.name),
			Partition: cur.key.partition, Value: uint64(next), Code: protocol.CodeTrimmed}, 0)
		cur.next = next
		s.await(cur)
		return nil
	}
	return fail
}

// leave drops a partition whose topic is gone.
func (s *subscription) leave(cur *cursor) {
	s.remove(cur)
	s.c.Output.Push(&protocol.Event{Type: protocol.EventRecreated, Sub: s.id, Topic: string(cur.key.name),
		Partition: cur.key.partition, Value: uint64(cur.key.incarnation), Code: protocol.CodeRecreated,
		Text: "the topic was deleted"}, 0)
}

// refresh applies changes of the policy and the topics.
func (s *subscription) refresh() *apierror.Error {
	view := s.c.Node.Replica.View()
	current := s.c.NewReader(policy.Subscribe)
	if s.reader.policy != current.policy {
		s.reader = current
		if fail := s.recheck(); fail != nil {
			return fail
		}
	} else if s.generation == view.Generation() {
		return nil
	}

	s.generation = view.Generation()
	s.dropMissing(view)
	s.join(view)
	return nil
}

// recheck checks patterns and partitions against a new policy.
func (s *subscription) recheck() *apierror.Error {
	subject := s.reader.subject()
	for _, pattern := range s.patterns {
		if d := subject.DecidePattern(policy.Subscribe, pattern); !d.Allow {
			return s.c.Denied(policy.Subscribe, pattern.String(), d)
		}
	}

	for _, cur := range s.cursors {
		if d := subject.Decide(policy.Subscribe, cur.key.name); !d.Allow {
			s.remove(cur)
			s.c.Output.Push(&protocol.Event{Type: protocol.EventDenied, Sub: s.id, Topic: string(cur.key.name),
				Partition: cur.key.partition, Code: protocol.CodeDenied, Text: d.Reason}, 0)
		}
	}
	return nil
}

// dropMissing removes partitions whose topic was deleted or created again.
func (s *subscription) dropMissing(view *state.View) {
	for _, cur := range s.cursors {
		if t, ok := view.Topic(cur.key.name); !ok || t.Incarnation != cur.key.incarnation {
			s.leave(cur)
		}
	}
}

// join adds partitions that were created since the last check. They start at their first record. The limit
// limits.partitions_per_subscription does not apply here, because other clients create these partitions.
func (s *subscription) join(view *state.View) {
	leftOut := 0
	var fail *apierror.Error
	s.eachPartition(view, func(key cursorKey, id topic.PartitionID) bool {
		if s.cursors[key] != nil {
			return true
		}
		if fail == nil {
			fail = s.c.ReservePositions(1)
		}

		if fail == nil {
			s.joinOne(view, key, id)
		} else {
			leftOut++
		}
		return true
	})
	if leftOut > s.leftOut {
		s.c.Node.Metrics.Failed(fail)
		s.c.Output.Push(&protocol.Event{Type: protocol.EventLimited, Sub: s.id, Value: uint64(leftOut), Code: fail.Code(),
			Text: fail.Text()}, 0)
	}
	s.leftOut = leftOut
}

func (s *subscription) joinOne(view *state.View, key cursorKey, id topic.PartitionID) {
	p, _ := view.Partition(id)
	s.add(key, id, p.Low)
	s.c.Output.Push(&protocol.Event{Type: protocol.EventAssigned, Sub: s.id, Topic: string(key.name),
		Partition: key.partition, Value: uint64(key.incarnation)}, 0)
	if p.Low > 0 { // its client may have read some of it before it was disconnected
		s.c.Output.Push(&protocol.Event{Type: protocol.EventGap, Sub: s.id, Topic: string(key.name),
			Partition: key.partition, Value: uint64(p.Low), Code: protocol.CodeTrimmed}, 0)
	}
	s.await(s.cursors[key])
}
