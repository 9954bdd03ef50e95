package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// publisher is one publishing connection. In a phase only publishLoop publishes, and each stream has a collectLoop that
// waits for the acknowledgements in order.
type publisher struct {
	conn     Conn
	run      uint64
	streams  []*stream
	payloads *payloadSource
	slots    chan struct{} // one for each record in flight
	recorder *recorder     // from the due time, or the call, to the acknowledgement
	gap      *ackGap       // nil = not measured
}

// stream is the ordered sequence of records from one publisher to one partition.
type stream struct {
	id        uint32
	topic     string
	partition uint32
	pending   chan inFlight

	next uint64 // Owned by publishLoop.

	acked uint64 // Owned by collectLoop, while there is one.
}

// inFlight is a record that is not acknowledged yet.
type inFlight struct {
	future Future
	due    time.Time
	marker bool
}

// publish publishes the records of a phase and returns once all are acknowledged. If ctx ends, it returns at once.
func (p *publisher) publish(ctx context.Context, pace *pacer) error {
	return p.collectDuring(ctx, pace, func() { p.publishLoop(ctx, pace) })
}

// collectDuring collects the acknowledgements of the records that send sends, and returns once all have arrived.
func (p *publisher) collectDuring(ctx context.Context, pace *pacer, send func()) error {
	var collecting sync.WaitGroup
	room := max(1, cap(p.slots)/len(p.streams))
	errs := make([]error, len(p.streams))
	for i, s := range p.streams {
		s.pending = make(chan inFlight, room)
		collecting.Go(func() { errs[i] = p.collectLoop(ctx, pace, s) })
	}

	send()
	for _, s := range p.streams {
		close(s.pending)
	}

	collecting.Wait()
	return errors.Join(errs...)
}

// publishLoop sends records to the streams in turn. A closed loop waits for room in the window before a record's clock
// starts. An open loop waits after that, so that a full window counts as latency.
func (p *publisher) publishLoop(ctx context.Context, pace *pacer) {
	for i := 0; ; i++ {
		if !pace.openLoop() && !p.acquireSlot(ctx, pace) {
			break
		}

		due, ok := pace.next(ctx)
		if !ok {
			if !pace.openLoop() {
				<-p.slots // release the slot just taken
			}
			break
		}

		if pace.openLoop() && !p.acquireSlot(ctx, pace) {
			break
		}
		p.send(ctx, pace, p.streams[i%len(p.streams)], due, kindData)
	}
}

// openLoop reports whether the phase has an open loop.
func (p *phase) openLoop() bool { return p.every > 0 }

// acquireSlot waits until another record may be in flight.
func (p *publisher) acquireSlot(ctx context.Context, pace *pacer) bool {
	select {
	case p.slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	case <-pace.stop:
		return false
	}
}

func (p *publisher) send(ctx context.Context, pace *pacer, s *stream, due time.Time, kind uint8) {
	st := stamp{run: p.run, stream: s.id, kind: kind, number: s.next, due: int64(due.Sub(pace.epoch))}
	s.next++
	f := p.conn.Publish(ctx, s.topic, s.partition, p.payloads.next(&st))
	s.pending <- inFlight{f, due, kind == kindMarker} // collectLoop receives until the channel is closed
}

// collectLoop waits for the acknowledgements of a stream, and returns the first error.
func (p *publisher) collectLoop(ctx context.Context, pace *pacer, s *stream) (first error) {
	for f := range s.pending {
		err := f.future.Wait(ctx)
		if err == nil {
			s.acked++
			if p.gap != nil {
				p.gap.acknowledged(time.Now())
			}
			if !f.marker {
				p.recorder.record(time.Since(f.due))
			}
		} else if first == nil {
			first = fmt.Errorf("publish: %w", err)
			pace.failed.Store(true)
		}

		// Markers take no slot.
		if !f.marker {
			<-p.slots
		}
	}
	return first
}

// publishMarkers publishes a marker as the last record of each stream.
func (p *publisher) publishMarkers(ctx context.Context, epoch time.Time) error {
	pace := (&phase{epoch: epoch, begin: time.Now()}).newPacer(0, 1)
	return p.collectDuring(ctx, pace, func() {
		for _, s := range p.streams {
			p.send(ctx, pace, s, time.Now(), kindMarker)
		}
	})
}
