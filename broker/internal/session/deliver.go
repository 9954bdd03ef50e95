package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// answer queues SUBSCRIBED, followed by an event for each cursor of the request whose topic is gone.
func (s *subscription) answer(id uint64) {
	c := s.caller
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
	s.caller.Account.ReleasePositions(len(s.cursors))
	s.caller.Node.Metrics.Subscriptions.Dec()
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

		s.resumeOversized()
		buf := s.share.AcquireBuffer(s.ctx)
		if buf == nil {
			return nil
		}

		served, fail := s.serve(buf)
		buf.Release()
		if !served || fail != nil {
			return fail
		}

		// The store slows down readers of old records. Wait only now, when the buffer is free for other streams.
		if s.pause > 0 {
			tick.Pause(s.ctx, s.pause)
			s.pause = 0
		}
	}
	return nil
}

// resumeOversized queues the cursors again whose batches the identity has room for now.
func (s *subscription) resumeOversized() {
	for cur, bytes := range s.oversized {
		if cur.removed || s.share.hasRoomFor(bytes) {
			delete(s.oversized, cur)
			s.enqueue(cur)
		}
	}
}

// await queues the cursor once its partition has a new record.
func (s *subscription) await(cur *cursor) {
	cur.waiter.From = s.caller.Node.WakeFrom(cur.id, cur.next)
	if !s.caller.Node.Store.AddWaiter(&cur.waiter) {
		s.enqueue(cur)
	}
}

func (s *subscription) stopWaiting(cur *cursor) {
	s.caller.Node.Store.RemoveWaiter(&cur.waiter)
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
	bytes   int       // the size of the frame
	cost    credit
	runs    runs // used only if Caller.ReadsPlain is set
}

// serve fills one frame from the partitions that have records, sends it, and reports whether any partition was ready.
// It reads each partition at most once, so that the partition's events and records keep their order. A large batch can
// cause a second frame.
func (s *subscription) serve(buf *ReadBuffer) (served bool, fail *apierror.Error) {
	var d delivery
	buffer := &buf.Bytes
	frameBytes := s.share.DeliveryBytes()

	// Stop once the frame is half full, so that each read has at least the other half.
	for len(d.parts) < protocol.FramePartitionsMax && max(d.bytes, len(*buffer)) < frameBytes/2 && !d.runs.full() {
		cur, maxBytes := s.next(d.cost)
		if cur == nil {
			break
		}

		served = true
		if cur.removed { // The cursor was removed while it was queued.
			continue
		}

		part, fail := s.read(cur, min(maxBytes, frameBytes-len(*buffer)), buffer)
		if fail == apierror.ErrPending {
			// The records are in the bucket. Serve other partitions until the download queues this one again.
			cur.stopPending = s.reader.Pending.Then(cur.waiter.Wake)
			continue
		}
		if fail != nil {
			// The parts that were read before are intact. onReadError turns a deleted topic or trimmed records into an event,
			// and then returns nil.
			s.send(&d)
			return true, s.onReadError(cur, fail)
		}

		// Nothing is readable yet, for example because a transaction is open.
		if part.Next <= int64(cur.next) {
			s.await(cur)
			continue
		}
		if !buf.Admit(len(part.Batches)) {
			s.oversized[cur] = len(part.Batches)
			break
		}
		if len(part.Batches) > DeliverBytes { // A large batch may need a whole frame, so send the others first.
			s.send(&d)
			d = delivery{}
		}

		// Such a client gets runs instead of stored batches. Its credit bounds its memory, so that counts unpacked bytes.
		size := len(part.Batches)
		if s.caller.ReadsPlain {
			before := d.runs
			if fail := d.runs.add(&s.reader, cur, &part); fail != nil {
				d.runs = before
				s.send(&d)
				return true, s.onReadError(cur, fail)
			}
			size += d.runs.saved - before.saved
		}

		d.parts = append(d.parts, part)
		d.cursors = append(d.cursors, cur)
		d.bytes += partOverheadBytes + len(part.Topic) + size
		d.cost.bytes += int64(size)
		d.cost.records += int64(part.Records)
	}

	s.send(&d)
	return served, nil
}

// read appends the next batches of a partition to buffer, and returns them as a part of a frame.
func (s *subscription) read(cur *cursor, maxBytes int, buffer *[]byte) (protocol.DeliverPart, *apierror.Error) {
	var stored []byte
	var next topic.Offset
	var records uint32
	var fail *apierror.Error
	if s.caller.ReadsZstd && !s.caller.ReadsPlain {
		stored, next, fail = s.reader.Read(cur.id, cur.next, maxBytes, buffer)
	} else {
		stored, next, fail = s.reader.readUnpacked(cur.id, cur.next, maxBytes, s.share, buffer)
	}

	// The client must be told of lost records. Ask the state after the read, so that it knows every loss that the read has
	// skipped.
	if fail == nil && s.lostUntil(cur) > cur.next {
		fail = ErrTrimmed
	}

	// The part is sent even if all its batches are left out, so that the client learns the next offset.
	if fail == nil {
		s.pause = max(s.pause, s.caller.Node.Store.PaceRead(cur.id, cur.next, s.reader.Scanned()))
		stored, records, fail = s.reader.Deliverable(stored)
	}

	return protocol.DeliverPart{Topic: string(cur.key.name), Partition: cur.key.partition,
		Incarnation: uint64(cur.key.incarnation), Next: int64(next), End: int64(s.caller.Node.StableEnd(cur.id)),
		Records: records, Batches: stored}, fail
}

// lostUntil returns the end of the range of tiered records that were declared lost, if the cursor is in such a range.
// Otherwise it returns 0.
func (s *subscription) lostUntil(cur *cursor) topic.Offset {
	view := s.caller.Node.Replica.View()
	if view.Tiering().ID == "" {
		return 0
	}

	p, _ := view.Partition(cur.id)
	if lost := p.Tier.NextLost(cur.next); lost.From <= cur.next {
		return lost.End
	}

	return 0
}

// send sends a frame, advances its cursors, and lets them wait for more records. If the policy has changed since the
// records were read, it sends nothing and leaves the cursors where they are, so the records are read again under the
// new policy.
func (s *subscription) send(d *delivery) {
	if len(d.parts) == 0 {
		return
	}

	n := s.caller.Node
	if s.reader.InForce() {
		if s.caller.ReadsPlain {
			s.caller.Output.Push(d.runs.frame(s.id, d.parts, d.cost), 0)
		} else {
			m := &protocol.Deliver{Sub: s.id, TimeMs: n.Replica.LogTimeMs(), Parts: d.parts}
			if s.caller.ReadsShort && d.cost.records > 1 {
				shorten(m)
			}
			s.caller.Output.Deliver(m)
		}

		s.spend(d.cost)
		s.reader.CountDelivered(d.cost.records, d.cost.bytes)
		for i, cur := range d.cursors {
			cur.next = topic.Offset(d.parts[i].Next)
		}
	}

	// A cursor that has more records goes to the end of the queue, so the partitions take turns.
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

// onReadError handles a failed read. A deleted topic and trimmed records become events, and the subscription goes on.
// Any other error is returned, and ends the subscription.
func (s *subscription) onReadError(cur *cursor, fail *apierror.Error) *apierror.Error {
	switch fail {
	case errGone:
		s.leave(cur)
		return nil
	case ErrTrimmed:
		p, _ := s.caller.Node.Replica.View().Partition(cur.id)
		next := max(p.Low, s.lostUntil(cur))
		if next <= cur.next { // The topic was deleted just now.
			s.leave(cur)
			return nil
		}

		s.caller.Output.Push(&protocol.Event{Type: protocol.EventGap, Sub: s.id, Topic: string(cur.key.name),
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
	s.caller.Output.Push(&protocol.Event{Type: protocol.EventRecreated, Sub: s.id, Topic: string(cur.key.name),
		Partition: cur.key.partition, Value: uint64(cur.key.incarnation), Code: protocol.CodeRecreated,
		Text: "the topic was deleted"}, 0)
}
