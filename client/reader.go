package client

import (
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// messagesPerSlab is how many messages are allocated at once, at most.
const messagesPerSlab = 64

// reader is the half of a subscription that belongs to the reading goroutine: it
// walks from delivery to batch to record. Nothing here locks per record.
type reader struct {
	waiting     []delivery // deliveries that were taken from the queue and are not begun
	current     delivery   // the delivery that is being read
	rest        []byte     // the batches of current that are not begun
	batch       batch.Batch
	records     batch.Cursor
	record      batch.Record
	offsets     batch.Offsets // yields the offset of each record
	recordsLeft int           // how many records of the batch are unread
	hasTTL      bool          // records of the batch have a time to live
	template    Message       // what all messages of the batch share
	slab        []Message
	unfinished  int // with StopAtEnd, how many partitions have not reached their end

	onDelivered func(delivery) // nil, or called after the last record of each delivery
}

// Messages iterates over the messages until ctx or the subscription ends. After Close and, with StopAtEnd, at the end
// the loop just ends; any other end is yielded as an error. So are the events that Next returns, but the loop continues
// after them. Neither the end of ctx nor leaving the loop closes the subscription: another loop continues after the
// last message.
func (s *Subscription) Messages(ctx context.Context) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		for {
			m, err := s.Next(ctx)
			if err == io.EOF || err == ErrClosed {
				return
			}
			if !yield(m, err) {
				return
			}
			if err == nil {
				continue
			}

			// An event reports missing records, but the subscription continues after it.
			if _, goesOn := err.(Event); !goesOn {
				return
			}
		}
	}
}

// Next returns the next message, waiting for it until ctx ends. Errors: io.EOF at the end if StopAtEnd is set,
// ErrClosed after Close, the context's error, after which Next may be called again; *GapEvent, *RecreatedEvent,
// *TopicDeniedEvent and *LimitedEvent as described at SubscribeOptions.OnEvent. Any other error ends the subscription.
func (s *Subscription) Next(ctx context.Context) (*Message, error) {
	for {
		if s.aborted.Load() {
			return nil, s.reason()
		}
		if ctx.Err() != nil {
			return nil, s.interrupted(ctx)
		}
		if m := s.nextRecord(); m != nil {
			return m, nil
		}
		if err := s.advance(ctx); err != nil {
			return nil, err
		}
	}
}

func (s *Subscription) interrupted(ctx context.Context) error {
	return fmt.Errorf("%s: next message: %w", s.describe(), contextError(ctx))
}

// nextRecord returns the next record of the current batch for the program.
func (s *Subscription) nextRecord() *Message {
	for s.recordsLeft > 0 && s.records.Next(&s.record) {
		offset := int64(s.offsets.Next())
		s.recordsLeft--
		if s.wanted(offset) {
			s.current.part.position = offset + 1
			return s.message(offset)
		}
	}
	return nil
}

// wanted reports whether the program gets the current record. The broker sends whole batches, so a record may be before
// the start, after the end, or expired.
func (s *Subscription) wanted(offset int64) bool {
	p := s.current.part
	if offset < p.position || offset >= p.stop {
		return false
	}
	return !s.hasTTL || !s.batch.Expired(&s.record, s.current.nowMs())
}

// nowMs returns log time: the delivery's send time plus the time since. It avoids this machine's clock, which may be
// wrong.
func (d *delivery) nowMs() int64 { return d.sentMs + time.Since(d.arrived).Milliseconds() }

// message builds the Message for the current record. Messages come from slabs, to save allocations.
func (s *Subscription) message(offset int64) *Message {
	if len(s.slab) == 0 {
		s.slab = make([]Message, min(messagesPerSlab, s.recordsLeft+1))
	}

	m := &s.slab[0]
	s.slab = s.slab[1:]
	*m = s.template
	m.Offset, m.Record = offset, Record(s.record)
	m.Headers = nil // the cursor reuses its list
	if len(s.record.Headers) > 0 {
		m.Headers = slices.Clone(s.record.Headers)
	}
	return m
}

// advance moves on to the next batch, or else to the next delivery, for which it may have to wait.
func (s *Subscription) advance(ctx context.Context) error {
	if err := s.checkBatch(); err != nil {
		return s.failCorrupt(err)
	}

	if len(s.rest) > 0 {
		if err := s.nextBatch(); err != nil {
			return s.failCorrupt(err)
		}
		return nil
	}

	s.finishDelivery()
	if s.opts.StopAtEnd && s.unfinished == 0 {
		s.end(io.EOF)
		return s.reason()
	}
	return s.nextDelivery(ctx)
}

// checkBatch checks that the current batch's records matched its header.
func (s *Subscription) checkBatch() error {
	if s.recordsLeft == 0 {
		return nil
	}
	err := s.records.Err()
	if err == nil {
		err = fmt.Errorf("%d records are missing", s.recordsLeft)
	}
	s.recordsLeft = 0
	return err
}

// nextBatch begins the next batch of the current delivery, checking its CRC.
func (s *Subscription) nextBatch() error {
	rest, err := batch.Parse(s.rest, &s.batch)
	if err == nil {
		err = s.batch.Unpack() // only now, so that buffered deliveries stay as small as their credit
	}
	if err != nil {
		return err
	}

	s.rest = rest
	b, p := &s.batch, s.current.part
	s.records = batch.Records(b.Records)
	s.offsets, s.recordsLeft = b.Offsets(), int(b.Len())
	s.current.lastMs = b.TimeMs
	s.current.compacted = s.current.compacted || b.Removed != "" && b.Flags&batch.Void == 0
	s.hasTTL = b.MinTTLMs > 0
	s.template = Message{
		Topic: p.topic, Partition: p.num, Incarnation: p.incarnation, Time: time.UnixMilli(b.TimeMs),
		Publisher: b.Publisher, PublisherSPKI: b.SPKI, PolicyVersion: b.PolicyVersion, Origin: originOf(b.Origin),
	}
	return nil
}

// failCorrupt ends the subscription because it has received corrupt records, and returns the error for Next.
func (s *Subscription) failCorrupt(err error) error {
	p := s.current.part
	s.rest = nil
	s.end(fmt.Errorf("%s: partition %d of %q after offset %d: %w: %w; read it from another node or report the incident",
		s.describe(), p.num, p.topic, p.position, ErrCorrupt, err))
	return s.reason()
}

// finishDelivery moves the position past the delivery, including omitted and expired records, and returns its credit.
func (s *Subscription) finishDelivery() {
	d := s.current
	s.current = delivery{}
	if d.part != nil {
		d.part.position = max(d.part.position, d.next)
		if d.part.position >= d.part.stop {
			s.finish(d.part)
		}
		if s.onDelivered != nil {
			s.onDelivered(d)
		}
	}

	if d.credit != (credit{}) {
		s.returnCredit(d.credit)
	}
}

func (s *Subscription) finish(p *subPartition) {
	if !p.finished {
		p.finished = true
		s.unfinished--
	}
}

// returnCredit notes that the program has consumed a delivery. The broker gets the credit back only when half a window
// has collected, which keeps CREDIT frames rare.
func (s *Subscription) returnCredit(c credit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held.bytes -= c.bytes
	s.held.records -= c.records
	s.returned.bytes += c.bytes
	s.returned.records += c.records
	if 2*s.returned.bytes < s.opts.WindowBytes && 2*s.returned.records < s.opts.WindowRecords {
		return
	}
	s.sess.sendOneWay(&protocol.Credit{Sub: s.id, Bytes: uint64(s.returned.bytes), Records: uint64(s.returned.records)})
	s.returned = credit{}
}

// nextDelivery begins the next delivery, and waits if there is none. If the delivery is an event about missing records,
// it may return that event as its error; see notify.
func (s *Subscription) nextDelivery(ctx context.Context) error {
	for len(s.waiting) == 0 {
		if err := s.takeQueue(); err != nil {
			return err
		}
		if len(s.waiting) > 0 {
			break
		}

		select {
		case <-s.wake:
		case <-ctx.Done():
			return s.interrupted(ctx)
		}

		if s.aborted.Load() {
			return s.reason()
		}
	}

	s.current = s.waiting[0]
	s.waiting[0] = delivery{} // the array must not keep the batches alive
	s.waiting = s.waiting[1:]
	s.rest = s.current.batches
	return s.notify(s.current.event)
}

// takeQueue takes all deliveries at once. If there are none and the subscription has ended, it returns the reason.
func (s *Subscription) takeQueue() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting, s.queue = s.queue, nil
	if len(s.waiting) == 0 {
		return s.err
	}
	return nil
}

// notify passes an event to the program: to OnEvent if there is one, else as an error
// if it means that records are missing.
func (s *Subscription) notify(e Event) error {
	if p := s.current.removed; p != nil {
		s.finish(p) // StopAtEnd must not wait for a partition that is gone
	}
	if e == nil {
		return nil
	}
	if gap, ok := e.(*GapEvent); ok && gap.From >= s.current.part.stop {
		return nil // StopAtEnd would not have delivered these records.
	}
	if s.opts.OnEvent != nil {
		s.opts.OnEvent(e)
		return nil
	}

	if err, missing := e.(error); missing {
		return err
	}
	return nil
}

// reason is why the subscription ended.
func (s *Subscription) reason() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}
