package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// reader verifies the records of one subscription or of one group. For a subscription, readLoop owns the verifier until
// it has ended; for a group, groupWorkload.mu guards it.
type reader struct {
	sub      Subscription // nil for the reader of a group
	stop     func() error // closes the subscription or the members
	epoch    time.Time
	verifier *verifier
	recorder *recorder // from the due time to the arrival; nil = not measured

	got     atomic.Uint64 // expected records, without markers
	bytes   atomic.Uint64
	last    atomic.Int64 // when the latest record arrived, nanoseconds since epoch
	markers chan uint64  // holds the latest count of markers, or of acknowledged records for a group
	ended   chan struct{}
	err     error // valid once ended is closed
}

// openReader subscribes to the topics of the run.
func (j *job) openReader(ctx context.Context, c Conn, toEnd bool) (*reader, error) {
	sub, err := c.Subscribe(ctx, toEnd)
	if err != nil {
		return nil, fmt.Errorf("subscribe: %w", err)
	}
	r := newReader(newVerifier(j.run, j.streams), j.epoch)
	r.sub, r.stop = sub, sub.Close
	return r, nil
}

func newReader(v *verifier, epoch time.Time) *reader {
	return &reader{epoch: epoch, verifier: v, markers: make(chan uint64, 1), ended: make(chan struct{})}
}

// readLoop reads until the subscription ends.
func (r *reader) readLoop(ctx context.Context) {
	defer close(r.ended)
	for {
		body, err := r.sub.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return
		case err != nil:
			r.err = fmt.Errorf("read: %w", err)
			return
		}

		if r.check(body, false) {
			r.notify(r.verifier.markers)
		}
	}
}

// notify publishes a new count, which replaces an unread older one.
func (r *reader) notify(n uint64) {
	select {
	case <-r.markers:
	default:
	}
	r.markers <- n
}

// check verifies a record and reports whether it is a marker. redelivered is the broker's flag.
func (r *reader) check(body []byte, redelivered bool) (marker bool) {
	s, ok := r.verifier.check(body, redelivered)
	if !ok {
		return false
	}
	if s.kind == kindMarker {
		return true
	}

	at := time.Since(r.epoch)
	if r.recorder != nil {
		r.recorder.record(at - time.Duration(s.due))
	}

	r.got.Add(1)
	r.bytes.Add(uint64(len(body)))
	r.last.Store(int64(at))
	return false
}

// awaitMarkers waits for a number of markers. The records before them have then arrived, or are lost. If nothing
// arrives for idleTimeout, it returns nil too, and the verification counts the missing records as lost.
func (r *reader) awaitMarkers(ctx context.Context, count uint64, idleTimeout time.Duration) error {
	timer := time.NewTimer(idleTimeout)
	defer timer.Stop()

	before := r.got.Load()
	for {
		select {
		case n := <-r.markers:
			if n >= count {
				return nil
			}
		case <-r.ended:
			if r.err != nil {
				return r.err
			}
			return errors.New("read: the subscription ended")
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-timer.C:
			now := r.got.Load()
			if now == before {
				return nil
			}
			before = now
			timer.Reset(idleTimeout)
		}
	}
}

// close closes the subscription or the members and waits for their goroutines.
func (r *reader) close() error {
	err := r.stop()
	<-r.ended
	return errors.Join(r.err, err)
}
