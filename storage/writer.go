package storage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// Limits of the background writer. Small Badger values cost six times the CPU of large ones
// (docs/internals/storage.md), so it collects batches and groups those of one partition into larger values.
const (
	chunkBytesMin    = 4 << 20   // size at which the batches of few partitions are written
	valueBytesWanted = 16 << 10  // what the writer tries to collect for each partition
	valueBytesSorted = 192 << 10 // what it collects instead if the queue has room for sortedChunksMin such chunks
	sortedChunksMin  = 3
	chunkBytesMax    = 16 << 20        // maximum size of one write of a checkpoint
	valueBytesMax    = 256 << 10       // maximum size of a value, unless it is a single larger batch
	writeAtLatest    = 4 * time.Second // maximum delay of a write, so that an idle node frees its memory

	pacedBytesPerSecond = 16 << 20 // above this rate of appends, the writer has no time to yield to publishers
)

// Run writes queued batches to Badger, and seals segments, until ctx ends. It does not write the batches that are still
// queued then, because the raft log has them.
func (l *Log) Run(ctx context.Context) error {
	for {
		s, err := l.runUntilSwap(ctx)
		if s == nil {
			return err
		}

		// All loops have stopped for an install. They start again in the next iteration.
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
	wg.Go(func() { l.Scrubber.run(ctx) })
	wg.Go(func() { l.readAheadLoop(ctx) })
	errs[1] = l.writeLoop(ctx)
	stop()
	wg.Wait()
	return errors.Join(errs[:]...)
}

// writeLoop writes queued batches until ctx ends.
func (l *Log) writeLoop(ctx context.Context) error {
	ticker := time.NewTicker(writeAtLatest)
	defer ticker.Stop()

	for {
		late := false
		select {
		case <-ctx.Done():
			return nil
		case <-l.queue.full:
			ticker.Reset(writeAtLatest)
		case <-ticker.C:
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

// writeQueued writes the complete chunks and carries out rotations. If all is set, it also writes one incomplete chunk.
// It writes only one, because steady appends would otherwise keep it writing tiny values.
func (l *Log) writeQueued(ctx context.Context, all bool) error {
	if l.active.db == nil { // the disk was full in beginActive
		err := l.retryShortage(ctx)(func() error { return l.openBuilder(l.active, ballastBytes, openSpareBytes) })
		if err != nil {
			return err
		}
	}

	for ctx.Err() == nil {
		c := l.queue.take(false)
		if all && c.rotation == nil && len(c.shares) == 0 {
			c = l.queue.take(true)
			all = false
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
	var buf []Batch

	// A chunk that is larger than the cache is evicted completely. Its batches share allocations, so keeping some of them
	// would keep the memory of all.
	cached := c.bytes <= l.options.TailBytes

	l.active.task = nil
	if l.scheduler.Rate() < pacedBytesPerSecond {
		l.active.task = l.scheduler.Task(l.queue.isBehind)
	}

	c.sort()
	for len(c.shares) > 0 {
		batches, shares, bytes := c.next(buf[:0])
		if err := l.retryShortage(ctx)(func() error { return l.active.write(batches, &l.metrics) }); err != nil {
			return err
		}

		for _, s := range shares {
			s.part.wrote(s.end)
		}
		l.queue.wrote(shares, bytes, cached)
		buf = batches
	}

	return nil
}

// rotate passes the active segment to sealLoop and activates the next one.
func (l *Log) rotate(ctx context.Context, rotation *queuedRotation) error {
	var next *builder
	err := l.retryShortage(ctx)(func() (err error) { next, err = l.next.take(); return err })
	if err != nil {
		return err
	}
	if err := failpoint.Before("segment.turn"); err != nil {
		return err
	}

	// The next builder takes over the write buffers, which sealing does not need.
	old := l.active
	next.values, old.values = old.values, values{}
	l.activate(next)
	if err := failpoint.After("segment.turn"); err != nil {
		return err
	}

	// This blocks while sealing is behind, which in the end slows down Append.
	select {
	case l.sealing <- sealing{builder: old, rotation: rotation.Rotation, from: rotation.from}:
	case <-ctx.Done():
		old.releaseSpace()
	}
	return nil
}

// activate makes b the active segment.
func (l *Log) activate(b *builder) {
	l.active = b
	b.seg.buildCipher = l.options.Keys.NewCipher() // the key may have changed since b was opened
	l.set.change(func(list []*segment) []*segment { return append(list, b.seg) })
	l.next.prepare(b.seg.Last + 1)
}

// retryFunc runs a step that may fail because of a shortage, usually of disk space. The step has then changed nothing.
// The implementations decide whether to repeat it.
type retryFunc func(step func() error) error

// tryOnce is the retryFunc that never repeats a step.
func tryOnce(step func() error) error { return step() }

// errStopped means that the log was closed while a step waited. No data is lost, because the raft log has it.
var errStopped = errors.New("the log was closed while it waited for disk space")

// shortageRetryEvery is how often a step that waits for space is repeated.
const shortageRetryEvery = time.Second

// retryShortage returns a function that repeats a step until there is no shortage, or ctx ends. Publishers wait during
// that time, but reads, trims and deletions continue.
func (l *Log) retryShortage(ctx context.Context) retryFunc {
	return func(step func() error) error {
		err := step()
		if !isShortage(err) || l.options.FailIfFull {
			return err
		}

		l.options.Logger.Error("writing waits until there is disk space; free some, or raise the limit that the error names",
			"error", err)

		// Stuck reports this error. The writer and the sealer may both be waiting, so each clears only its own.
		stuck := fmt.Errorf("writing waits: %w", err)
		l.disk.writing.Store(&stuck)
		defer l.disk.writing.CompareAndSwap(&stuck, nil)
		l.sealed.broadcast() // for WaitSealedUnlessFull

		l.queue.addStalls(1)
		defer l.queue.addStalls(-1)

		again := time.NewTicker(shortageRetryEvery)
		defer again.Stop()

		for isShortage(err) {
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
	// Sealing must finish well before the next segment is full. So it stops yielding to publishers once another segment is
	// waiting, or about half a segment has been appended meanwhile.
	began := time.Now()
	half := float64(s.builder.contents.Bytes / 2)
	s.builder.task = l.scheduler.Task(func() bool {
		return len(l.sealing) > 0 || l.scheduler.Rate()*time.Since(began).Seconds() > half
	})

	err := l.seal(s, l.retryShortage(ctx))
	if err == nil {
		err = l.retryShortage(ctx)(func() error { return l.commit(edit{}) })
	}

	if errors.Is(err, errStopped) {
		return err
	} else if err != nil {
		l.fail(err)
		return err
	}

	head, _ := l.Head()
	l.onSeal(head)
	l.sealed.broadcast()
	return nil
}
