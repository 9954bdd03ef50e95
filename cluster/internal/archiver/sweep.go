package archiver

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	sweepsPerBase = 4    // sweeps in the longest interval between two bases
	sweepSegments = 1000 // how many segment objects one sweep lists, which takes one request
)

var errSlowSweep = errors.New("the bucket deletes old objects too slowly, or does not respond")

// Errors that make a leader survey the bucket again.
var (
	errLost        = errors.New("something else has deleted objects of the archive; check the bucket's lifecycle rules")
	errSegmentLost = fmt.Errorf("a segment is missing: %w", errLost)
)

// sweepLoop looks for missing objects and deletes obsolete ones, until ctx ends or the bucket is not as expected.
func (a *Archiver) sweepLoop(ctx context.Context) error {
	s := sweeper{Archiver: a}
	every := a.baseEvery() / sweepsPerBase
	for range tick.NowAndEvery(ctx, every) {
		limited, cancel := context.WithTimeoutCause(ctx, max(every, stuckAfter), errSlowSweep)
		err := a.detach(limited, func() error { return s.sweep(limited) })
		cancel()
		if needsSurvey(err) {
			return err
		}
		if errors.Is(err, cloneguard.ErrStopped) {
			err = nil // Status gets this problem from the guard, which knows at once when it ends.
		}
		a.problems.Report(ctx, sweeping, err)
	}

	return context.Cause(ctx)
}

// sweeper keeps the position in the list of segment objects from one sweep to the next.
type sweeper struct {
	*Archiver
	after string // the segment object at which the last sweep has stopped; "" = it reached the end
}

// sweep checks the newest base, and then deletes the objects that no restore within Keep needs.
func (s *sweeper) sweep(ctx context.Context) error {
	if err := s.inspectFolder(ctx, ""); err != nil {
		return err
	}

	p := s.current()
	if p.needsBase && len(p.base.Segments) == 0 {
		return nil // no base is known to be good
	}

	// Nothing old is deleted unless the newest base and its log are in place.
	if err := s.checkNewest(ctx, &p); err != nil {
		return err
	}
	others, err := s.listSegments(ctx, p.base)
	if err != nil {
		return err
	}

	// Ask the guard only now, because the listings above report foreign objects to it.
	if err := s.Guard.MaySweep(ctx); err != nil {
		return err
	}
	if err := s.deleteAbandoned(ctx); err != nil {
		return err
	}

	// Bases go first, so that each remaining base has all its objects even if the sweep is interrupted.
	oldest, err := s.deleteBases(ctx)
	if err != nil || len(oldest) == 0 {
		return err
	}
	return errors.Join(s.deleteLog(ctx, oldest[0].Index), s.deleteSegments(ctx, others, oldest))
}

// checkNewest compares the newest base and the log after it with what this node has uploaded.
func (s *sweeper) checkNewest(ctx context.Context, p *progress) error {
	if _, err := s.readBase(ctx, p.base); errors.Is(err, bucket.ErrNotFound) || isUnusable(err) {
		return fmt.Errorf("%w: %w", err, errLost)
	} else if err != nil {
		return err
	}

	if err := s.checkSigners(ctx, p, s.View()); err != nil { // an object of a deposed leader may have come late
		return err
	}

	ends, err := s.logAfter(ctx, p.base)
	if err == nil && !p.needsBase && ends[len(ends)-1].Last < p.uploaded {
		return fmt.Errorf("entry %d is missing: %w", ends[len(ends)-1].Last+1, errLost)
	}
	return err
}

// listSegments lists the next page of segment objects, and returns those that the newest base does not name. It returns
// errSegmentLost if the page lacks a segment of that base. On success it advances s.after, and after the last page it
// starts over.
func (s *sweeper) listSegments(ctx context.Context, newest archive.Base) (others []string, _ error) {
	missing := map[string]bool{}
	for _, segment := range newest.Segments {
		missing[segment.Name] = true
	}

	last, n := "", 0
	for o, err := range s.listOwn(ctx, archive.SegmentPrefix(s.cluster()), s.after) {
		if err != nil {
			return nil, err
		}
		if !missing[o.Name] {
			others = append(others, o.Name)
		}

		delete(missing, o.Name)
		n++
		if n == sweepSegments {
			last = o.Name
			break
		}
	}

	// Only names within the range of this page can be judged.
	for name := range missing {
		if name > s.after && (last == "" || name < last) {
			return nil, fmt.Errorf("%s: %w", name, errSegmentLost)
		}
	}

	// Once ctx has ended, the caller no longer waits for this call (Archiver.detach), so it must not move the position.
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	s.after = last
	return others, nil
}

// deleteBases deletes the bases before the newest one that is older than Keep. That one stays, because a restore to the
// start of Keep begins with it. A valid base that the bucket's object lock protects ends the deletion early.
// deleteBases returns the oldest two bases that remain, or none if even the oldest is within Keep.
func (s *sweeper) deleteBases(ctx context.Context) (oldest []archive.Base, _ error) {
	beforeMs := s.View().ExpiryMs(s.NowMs(), s.Keep)
	var earlier []string // the bases to delete once a later one is found that is older than Keep
	for o, err := range s.listOwn(ctx, archive.BasePrefix(s.cluster()), "") {
		b, ok := archive.ParseBase(o.Name)
		if ok {
			b, err = s.readBase(ctx, b)
		}

		switch {
		case isUnusable(err):
			// A damaged or forged base can be deleted, but must not make others obsolete.
			earlier = append(earlier, o.Name)
			continue
		case err != nil:
			return nil, err
		case !ok:
			continue
		case len(oldest) == 0 && b.TimeMs > beforeMs:
			return nil, nil
		case b.TimeMs > beforeMs:
			return append(oldest, b), nil
		}

		for _, name := range slices.Backward(earlier) { // oldest[0] is the last to go
			err := s.delete(ctx, name)
			locked := errors.Is(err, bucket.ErrLocked)
			if err != nil && !locked {
				return nil, err
			}

			// If the last valid base is locked, it stays the oldest, and keeps its segments and log.
			if locked && len(oldest) > 0 && name == earlier[0] {
				return append(oldest, b), nil
			}
		}

		oldest = []archive.Base{b}
		earlier = []string{o.Name}
	}

	return oldest, nil
}

// deleteLog deletes the log objects that end at index or before. It stops at a locked one, because the later ones are
// younger, and so are locked as well.
func (s *sweeper) deleteLog(ctx context.Context, index uint64) error {
	for o, err := range s.listOwn(ctx, archive.LogPrefix(s.cluster()), "") {
		l, ok := archive.ParseLog(o.Name)
		if ok && l.Last <= index {
			err = s.delete(ctx, o.Name)
		}
		if errors.Is(err, bucket.ErrLocked) || ok && l.First > index {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// deleteSegments deletes those of the objects that were uploaded before the oldest base, and that it does not name. No
// later base names them then, because each shares objects only with the one before it. The second base is read, too,
// in case a deposed leader wrote the first while its successor was already at work.
func (s *sweeper) deleteSegments(ctx context.Context, names []string, oldest []archive.Base) error {
	named := map[string]bool{}
	for _, b := range oldest {
		for _, segment := range b.Segments {
			named[segment.Name] = true
		}
	}

	for _, name := range names {
		if _, at, ok := archive.ParseSegment(name); ok && at < oldest[0].From && !named[name] {
			if err := s.delete(ctx, name); err != nil && !errors.Is(err, bucket.ErrLocked) {
				return err
			}
		}
	}
	return nil
}
