package archiver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// A base names segment objects of any age, and an idle cluster keeps its base. So these objects are read again from
// time to time, and their locks are extended.
const (
	scrubBytesPerSecond = 8 << 20
	scrubRetryMax       = 15 * time.Minute

	lockEvery = 6 * time.Hour
)

var errDamaged = errors.New("it is uploaded again automatically")

// scrubLoop checks the newest base and its segments, until ctx ends or one of them is damaged. The order is random, so
// that a new leader need not know how far the last one came.
func (a *Archiver) scrubLoop(ctx context.Context) error {
	for pause := min(a.baseEvery(), a.CheckEvery); tick.Pause(ctx, pause); {
		segments := a.current().base.Segments

		// Spread the checks evenly over CheckEvery. The index after the last segment stands for the base itself.
		pause = a.CheckEvery / time.Duration(len(segments)+1)
		for n, i := range rand.Perm(len(segments) + 1) {
			if n > 0 && !tick.Pause(ctx, pause) {
				break
			}

			err := a.retry(ctx, scrubbing, scrubRetryMax, func() error {
				// A pass takes days, so skip segments that the newest base no longer names.
				switch p := a.current(); {
				case i == len(segments) && !p.needsBase:
					name := p.base.Name(a.cluster())
					return a.scrub(ctx, name, func(in io.Reader) error { return archive.CheckObject(name, in, a.trustFor(&p.base)) })
				case i < len(segments) && slices.Contains(p.base.Segments, segments[i]):
					return a.scrub(ctx, segments[i].Name, segments[i].Check)
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// scrub reads an object at a bounded rate, and notes if it is damaged.
func (a *Archiver) scrub(ctx context.Context, name string, check func(io.Reader) error) error {
	err := a.read(ctx, func(ctx context.Context) error {
		return a.get(ctx, name, func(body io.Reader) error {
			return check(readFunc(func(b []byte) (int, error) {
				n, err := body.Read(b)
				tick.Pause(ctx, time.Duration(n)*time.Second/scrubBytesPerSecond)
				return n, err
			}))
		})
	})
	if !isUnusable(err) && !errors.Is(err, bucket.ErrNotFound) && !errors.Is(err, format.ErrNewer) {
		return err
	}

	// The error triggers a survey, which keeps the next base from sharing this object.
	a.mu.Lock()
	defer a.mu.Unlock()

	a.damaged = append(a.damaged, name)
	return fmt.Errorf("%w; %w", err, errDamaged)
}

// lockLoop keeps the objects that a restore of the newest entry needs under object lock, until ctx ends.
func (a *Archiver) lockLoop(ctx context.Context) {
	locker, ok := a.Bucket.(bucket.Locker)
	if !ok {
		return
	}
	for range tick.NowAndEvery(ctx, lockEvery) {
		_ = a.retry(ctx, locking, scrubRetryMax, func() error { // fails only when ctx ends
			return a.detach(ctx, func() error { return a.extendLocks(ctx, locker) })
		})
	}
}

// extendLocks extends the locks of the newest base, its segments and the log after it. It skips recent log objects,
// which the bucket has locked when they were written.
func (a *Archiver) extendLocks(ctx context.Context, locker bucket.Locker) error {
	base := a.current().base
	var names []string
	for _, s := range base.Segments {
		names = append(names, s.Name)
	}

	if base.Index > 0 {
		names = append(names, base.Name(a.cluster()))
		for o, err := range a.Bucket.List(ctx, archive.LogPrefix(a.cluster()), archive.LogsAfter(a.cluster(), base.Index)) {
			if err != nil {
				return err
			} else if l, ok := archive.ParseLog(o.Name); ok && l.Last > base.Index && time.Since(o.Modified) > lockEvery {
				names = append(names, o.Name)
			}
		}
	}

	return locker.ExtendLocks(ctx, names, 2*lockEvery)
}
