package storage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// Limits of the background writer. Small Badger values cost six times the CPU of large ones (docs/internals/design.md section 7),
// so it collects batches and groups those of one partition into larger values.
const (
	chunkBytesMin    = 4 << 20         // size at which the batches of few partitions are written
	valueBytesWanted = 16 << 10        // what the writer tries to collect for each partition
	chunkBytesMax    = 16 << 20        // maximum size of one write of a checkpoint
	valueBytesMax    = 256 << 10       // maximum size of a value, unless it is a single larger batch
	writeAtLatest    = 4 * time.Second // maximum delay of a write, so that an idle node frees its memory

	pacedBytesPerSecond = 16 << 20 // if more is appended, the writer has no time to pause
)

// Run writes queued batches to Badger, and seals segments, until ctx ends. It does not write the batches that are still
// queued then, because the raft log has them.
func (l *Log) Run(ctx context.Context) error {
	for {
		s, err := l.runUntilSwap(ctx)
		if s == nil {
			return err
		}

		if err == nil {
			if err = s.do(); err != nil {
				err = fmt.Errorf("%w: %w", ErrFailed, err)
				l.fail(err)
			}
		}

		s.done <- err
		if err != nil {
			return err
		}
	}
}

// runUntilSwap runs the loops until ctx ends, one of them fails, or a swap is requested, which it returns.
func (l *Log) runUntilSwap(ctx context.Context) (*swap, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- l.loops(ctx) }()
	select {
	case err := <-done:
		return nil, err
	case s := <-l.swaps:
		stop()
		return s, <-done
	}
}

// loops runs all loops of the log. If one of them ends, it stops the others.
func (l *Log) loops(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	var errs [3]error
	var wg sync.WaitGroup
	wg.Go(func() { defer stop(); errs[0] = l.sealLoop(ctx) })
	wg.Go(func() { defer stop(); errs[2] = l.compactLoop(ctx) })
	wg.Go(func() { l.next.loop(ctx) })
	wg.Go(func() { l.spaceLoop(ctx) })
	wg.Go(func() { l.scrubLoop(ctx) })
	errs[1] = l.writeLoop(ctx)
	stop()
	wg.Wait()
	return errors.Join(errs[:]...)
}

// writeLoop writes queued batches until ctx ends.
func (l *Log) writeLoop(ctx context.Context) error {
	tick := time.NewTicker(writeAtLatest)
	defer tick.Stop()

	for {
		late := false
		select {
		case <-ctx.Done():
			return nil
		case <-l.queue.full:
			tick.Reset(writeAtLatest)
		case <-tick.C:
			late = true
		}

		if err := l.writeQueued(ctx, late); errors.Is(err, errStopped) {
			return nil
		} else if err != nil {
			l.fail(err)
			return fmt.Errorf("write to storage: %w", err)
		}
	}
}

// writeQueued writes the complete chunks. With all, it also writes the first incomplete one.
func (l *Log) writeQueued(ctx context.Context, all bool) error {
	for ctx.Err() == nil {
		c := l.queue.take(false)
		if all && c.rotation == nil && len(c.shares) == 0 {
			c, all = l.queue.take(true), false
		}

		switch {
		case c.rotation != nil:
			if err := l.rotate(ctx, c.rotation); err != nil {
				return err
			}
		case len(c.shares) == 0:
			return nil
		default:
			if err := l.write(ctx, &c); err != nil {
				return err
			}
		}
	}
	return nil
}

// write writes the batches of a chunk to the active segment, some partitions at a time, and frees their memory.
func (l *Log) write(ctx context.Context, c *chunk) error {
	var memory []Batch
	cached := c.bytes <= l.options.TailBytes // its batches share allocations, so a part would keep all in memory
	l.active.task = nil
	if l.scheduler.Rate() < pacedBytesPerSecond {
		l.active.task = l.scheduler.Task(l.queue.isBehind)
	}

	for c.sort(); len(c.shares) > 0; {
		batches, shares, bytes := c.next(memory[:0])
		if err := l.until(ctx)(func() error { return l.active.write(batches, &l.metrics) }); err != nil {
			return err
		}
		for _, s := range shares {
			s.part.wrote(s.end)
		}
		l.queue.wrote(shares, bytes, cached)
		memory = batches
	}

	return nil
}

// rotate passes the active segment to sealLoop and activates the next one.
func (l *Log) rotate(ctx context.Context, rotation *queuedRotation) error {
	var next *builder
	err := l.until(ctx)(func() (err error) { next, err = l.next.take(); return err })
	if err != nil {
		return err
	}
	if err := failpoint.Before("segment.turn"); err != nil {
		return err
	}

	old := l.active
	next.values, old.values = old.values, values{}
	l.activate(next)
	if err := failpoint.After("segment.turn"); err != nil {
		return err
	}

	select {
	case l.sealing <- sealing{builder: old, rotation: rotation.Rotation, from: rotation.from}:
	case <-ctx.Done():
		old.releaseSpace()
	}
	return nil
}

// activate makes b the active segment.
func (l *Log) activate(b *builder) {
	l.active, b.seg.building = b, l.options.Keys.NewCipher() // the key may have changed since b was opened
	l.set.change(func(list []*segment) []*segment { return append(list, b.seg) })
	l.next.prepare(b.seg.Last + 1)
}

// untilRoom runs a step that may fail because of a shortage, usually of disk space. The step has then changed nothing.
// The implementations decide whether to repeat it.
type untilRoom func(step func() error) error

// atOnce runs a step once.
func atOnce(step func() error) error { return step() }

// errStopped means that the log was closed while a step waited. No data is lost, because the raft log has it.
var errStopped = errors.New("the log was closed while it waited for disk space")

// roomAgain is how often a step that waits for space is repeated.
const roomAgain = time.Second

// until returns a function that repeats a step until there is no shortage, or ctx ends. Publishers wait during that
// time, but reads, trims and deletions continue.
func (l *Log) until(ctx context.Context) untilRoom {
	return func(step func() error) error {
		err := step()
		if !isShort(err) {
			return err
		}

		l.options.Logger.Error("writing waits until there is disk space", "error", err)
		stuck := fmt.Errorf("writing waits: %w", err)
		l.disk.writing.Store(&stuck)
		defer l.disk.writing.CompareAndSwap(&stuck, nil)

		again := time.NewTicker(roomAgain)
		defer again.Stop()

		for isShort(err) {
			select {
			case <-again.C:
				err = step()
			case <-ctx.Done():
				return errStopped
			}
		}

		if err == nil {
			l.options.Logger.Info("writing has resumed")
		}
		return err
	}
}

// sealLoop seals segments one after the other, so the sealed segments are always the oldest ones.
func (l *Log) sealLoop(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case s := <-l.sealing:
			if err := l.sealOne(ctx, s); errors.Is(err, errStopped) {
				return nil
			} else if err != nil {
				return err
			}
		}
	}
}

// sealOne seals a segment and makes it the head. An error ends the process. If the folder has no SEALED then, the next
// start rebuilds the segment from the raft log.
func (l *Log) sealOne(ctx context.Context, s sealing) error {
	began := time.Now()
	half := float64(s.builder.contents.Bytes / 2)
	s.builder.task = l.scheduler.Task(func() bool { // it must be done well before the next segment ends
		return len(l.sealing) > 0 || l.scheduler.Rate()*time.Since(began).Seconds() > half
	})
	err := l.seal(s, l.until(ctx))
	if err == nil {
		err = l.until(ctx)(func() error { return l.commit(edit{}) })
	}

	if errors.Is(err, errStopped) {
		return err
	} else if err != nil {
		l.fail(err)
		return err
	}

	h, _ := l.Head()
	l.onSeal(h)
	l.sealed.broadcast()
	return nil
}
