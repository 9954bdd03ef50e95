package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// groupWorkload runs the members of one consumer group, each on its own connection. The embedded reader verifies what
// all of them receive.
type groupWorkload struct {
	*reader
	run   *job
	group string

	members []Member
	working sync.WaitGroup
	ending  sync.Once
	mu      sync.Mutex    // guards reader.verifier and reader.notify
	acked   atomic.Uint64 // records that the members have acknowledged, each counted once
}

// quietAfter is the time without a record after which the brokers are asked whether more will come.
const quietAfter = 500 * time.Millisecond

// newGroupWorkload creates a group that starts at the first record of all topics.
func (j *job) newGroupWorkload(ctx context.Context, latencies *recorder) (*groupWorkload, error) {
	w := &groupWorkload{reader: newReader(newVerifier(j.run, j.streams), j.epoch), run: j,
		group: fmt.Sprintf("%s%016x.group%d", topicPrefix, j.run, len(j.groups))}
	w.verifier.shared = true
	w.recorder = latencies
	w.stop = w.closeMembers

	if err := j.broker.CreateGroup(ctx, w.group); err != nil {
		return nil, fmt.Errorf("create group %s: %w", w.group, err)
	}
	j.groups = append(j.groups, w.group)
	return w, nil
}

// join adds a member on each connection. After an error, close ends those that joined.
func (w *groupWorkload) join(ctx context.Context, conns []Conn) error {
	for _, conn := range conns {
		member, err := conn.Join(ctx, w.group, w.run.o.Hold)
		if err != nil {
			return err
		}
		w.members = append(w.members, member)
	}
	return nil
}

// start lets the members fetch.
func (w *groupWorkload) start(ctx context.Context) {
	for _, member := range w.members {
		w.working.Go(func() {
			if err := w.consumeLoop(ctx, member); !errors.Is(err, io.EOF) {
				w.end(fmt.Errorf("consume: %w", err))
			}
		})
	}
}

// consumeLoop checks and acknowledges the records of a member until it ends. It counts them last, so that a waiter
// that then flushes also waits for these acknowledgements.
func (w *groupWorkload) consumeLoop(ctx context.Context, member Member) (err error) {
	var list []Delivery
	for {
		list, err = member.Fetch(ctx, list[:0])
		if err != nil {
			return err
		}

		n := w.checkAll(list)
		if err := member.Ack(ctx); err != nil {
			return err
		}

		w.mu.Lock()
		acked := w.acked.Add(n)
		w.notify(acked)
		w.mu.Unlock()
	}
}

// checkAll checks records, and returns how many of them have not arrived before. Corrupt ones do not count, because
// a record of somebody else would then end the run before the last of its own.
func (w *groupWorkload) checkAll(list []Delivery) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()

	seen := &w.verifier.seen
	before := seen.Received
	for _, d := range list {
		w.check(d.Body, d.Again)
	}
	return seen.Received - before
}

// end ends the workload. Only the first call counts.
func (w *groupWorkload) end(err error) {
	w.ending.Do(func() {
		w.err = err
		close(w.ended)
	})
}

// received returns the counts so far.
func (w *groupWorkload) received() Verification {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.verifier.seen
}

// finish waits until all published records have arrived, and then until every acknowledgement is durable. It also stops
// waiting for records, without an error, if the group has none left or none has arrived for idleTimeout.
func (w *groupWorkload) finish(ctx context.Context, published []uint64, idleTimeout time.Duration) error {
	var count uint64
	for _, n := range published {
		count += n
	}

	began := time.Since(w.epoch)
	for {
		if err := w.awaitMarkers(ctx, count, quietAfter); err != nil {
			return err
		}
		if w.acked.Load() >= count {
			break
		}

		// Nothing has arrived for a while. Resuming the running group only serves to ask how many records are left.
		left, err := w.pause(ctx, false)
		if err != nil {
			return err
		}

		// Stop waiting if no more records will come. The verification then counts the missing ones as lost.
		lastProgress := max(began, time.Duration(w.last.Load()))
		if left == 0 || time.Since(w.epoch)-lastProgress > idleTimeout {
			break
		}
	}

	for _, member := range w.members {
		if err := member.Flush(ctx); err != nil {
			return err
		}
	}

	// A group's work ends when its acknowledgements are durable, so the measured time includes the flush.
	w.last.Store(int64(time.Since(w.epoch)))
	return nil
}

// closeMembers closes all members.
func (w *groupWorkload) closeMembers() error {
	var errs []error
	for _, member := range w.members {
		errs = append(errs, member.Close())
	}
	w.working.Wait()
	w.end(nil)
	return errors.Join(errs...)
}

// verify compares the received records with the published ones, and with what the brokers report as settled.
func (w *groupWorkload) verify(ctx context.Context, published []uint64) (v Verification, err error) {
	v = w.verifier.finish(published)
	v.Unsettled, err = w.pause(ctx, false)
	return v, err
}

// pause pauses or resumes the group, and returns how many records nobody has acknowledged.
func (w *groupWorkload) pause(ctx context.Context, paused bool) (unsettled uint64, err error) {
	if unsettled, err = w.run.broker.Pause(ctx, w.group, paused); err != nil {
		return 0, fmt.Errorf("pause or resume group %s: %w", w.group, err)
	}
	return unsettled, nil
}
