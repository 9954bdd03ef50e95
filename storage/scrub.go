package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Defaults and limits of the scrub.
const (
	ScrubBytesPerSecondDefault = 32 << 20
	ScrubBytesPerSecondMin     = 1 << 20
	ScrubIntervalDefault       = 24 * time.Hour

	scrubRetryAfter = 10 * time.Second // delay after a check that could not be completed, and after new damage
)

// Scrubber checks sealed segments in the background, starting with the one whose last check is the oldest. The results
// are saved in the file SCRUB, so that they survive a restart. Many goroutines may use it.
type Scrubber struct {
	log       *Log
	saving    sync.Mutex    // held while the file SCRUB is written
	verifying chan struct{} // cap 1. Held by VerifySegment.
	signal    chan struct{} // cap 1. A pass was requested, or a segment was sealed or found damaged.

	mu        sync.Mutex
	requested time.Time // Guarded by mu. When a pass was last requested.
	current   string    // Guarded by mu. The segment being checked; "" = none.
}

// finding is the result of the last check of a segment.
type finding struct {
	checked   time.Time
	due       bool   // a pass was requested after the last check began
	damage    string // the error of the check; empty if the segment is intact
	held      bool   // the raft log must keep the entries of the damaged segment, to rebuild it
	repairing bool   // its records are being fetched from another node

	// A read error can be temporary, so a damaged segment is checked again. The pause doubles each time.
	again time.Time
	pause time.Duration
}

// postpone sets the next check of a damaged segment.
func (f *finding) postpone() {
	f.pause = min(max(2*f.pause, scrubRetryAfter), ScrubIntervalDefault)
	f.again = time.Now().Add(f.pause)
}

// next returns when the segment is checked, unless a pass is requested.
func (f *finding) next(interval time.Duration) time.Time {
	if at := f.checked.Add(interval); f.damage == "" || at.Before(f.again) {
		return at
	}
	return f.again
}

func (sc *Scrubber) wake() { tick.Wake(sc.signal) }

func (sc *Scrubber) finding(s *segment) finding {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return s.finding
}

// note changes a finding and returns the previous one.
func (sc *Scrubber) note(s *segment, change func(*finding)) (before finding) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	before = s.finding
	change(&s.finding)
	return before
}

// setCurrent records the name of the segment that is being checked.
func (sc *Scrubber) setCurrent(name string) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.current = name
}

// run checks segments that are due until ctx ends.
func (sc *Scrubber) run(ctx context.Context) {
	limit := rate.NewLimiter(rate.Limit(sc.log.options.ScrubBytesPerSecond), ScrubBytesPerSecondMin)
	for ctx.Err() == nil {
		s, wait := sc.due(time.Now())
		if s == nil {
			select {
			case <-ctx.Done():
			case <-time.After(wait):
			case <-sc.signal:
			}
			continue
		}

		sc.setCurrent(s.name())
		err := sc.check(ctx, s, limit)
		sc.setCurrent("")

		// check has reported any damage. After other errors the segment is still due, so pause before the next attempt.
		if err != nil && !errors.Is(err, ErrCorrupt) && ctx.Err() == nil {
			sc.log.options.Logger.Warn("a segment was not checked for corruption; retrying; if this repeats, check this "+
				"node's disk",
				"segment", s.name(), "error", err)
			tick.Pause(ctx, scrubRetryAfter)
		}
	}
}

// due returns the segment to check now, or nil and the time until the next check.
func (sc *Scrubber) due(now time.Time) (oldest *segment, wait time.Duration) {
	var oldestFinding finding
	interval := sc.log.options.ScrubInterval
	for _, s := range sealedOf(sc.log.set.segments()) {
		f := sc.finding(s)

		// Requested checks come first. Among equals, the earliest time wins.
		earlier := f.next(interval).Before(oldestFinding.next(interval))
		moreUrgent := f.due && !oldestFinding.due || f.due == oldestFinding.due && earlier
		if oldest == nil || moreUrgent {
			oldest, oldestFinding = s, f
		}
	}

	if oldest == nil {
		return nil, interval
	}
	if wait = oldestFinding.next(interval).Sub(now); oldestFinding.due || wait <= 0 {
		return oldest, 0
	}
	return nil, wait
}

// check verifies a sealed segment and records the result. If limit is nil, it reads as fast as possible. If the segment
// is damaged, the error wraps ErrCorrupt. Nothing is recorded after any other error, or for a segment that has left the
// log meanwhile.
func (sc *Scrubber) check(ctx context.Context, s *segment, limit *rate.Limiter) error {
	pace := func(n int) error {
		sc.log.metrics.scrubbed.Add(float64(n))

		// Stop reading a segment that has left the log.
		if !sc.log.set.has(s) {
			return errGone
		}
		if limit == nil {
			return ctx.Err()
		}
		return awaitBytes(ctx, limit, n)
	}

	began := time.Now()
	err := sc.verifyOnce(ctx, s, pace, sc.log.scheduler.Task(nil))
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !sc.log.set.has(s):
		return nil // deleted or merged in the meantime; a merged segment was verified when it was sealed
	case err == nil:
		sc.markIntact(s, began)
	case errors.Is(err, ErrCorrupt):
		sc.markDamaged(s, err)
		sc.note(s, func(f *finding) {
			f.checked = time.Now()
			f.due = f.due && sc.requested.After(began) // a pass that was requested meanwhile needs another check
			f.postpone()
		})
	default:
		return err
	}

	sc.log.metrics.checks.Inc()
	sc.save()
	return err
}

// awaitBytes waits until a limiter allows a number of bytes. It asks in parts, because a limiter refuses more than its
// burst.
func awaitBytes(ctx context.Context, limit *rate.Limiter, bytes int) error {
	for left := bytes; left > 0; left -= limit.Burst() {
		if err := limit.WaitN(ctx, min(left, limit.Burst())); err != nil {
			return err
		}
	}
	return nil
}

// markIntact records that a check found no damage in a segment. If a pass was requested after the check began, the
// segment stays due.
func (sc *Scrubber) markIntact(s *segment, began time.Time) {
	before := sc.note(s, func(f *finding) {
		*f = finding{checked: time.Now(), due: f.due && sc.requested.After(began)}
	})
	if before.damage != "" {
		sc.log.options.Logger.Info("a segment that was corrupt has passed its check: the read error was temporary",
			"segment", s.name())
	}
}

// markDamaged records that a sealed segment is damaged, and logs it once, with advice. The segment is not merged any
// more. If the raft log still has its entries, it must keep them from now on.
func (sc *Scrubber) markDamaged(s *segment, err error) {
	if s.summary.Load() == nil || !sc.log.set.has(s) {
		return
	}

	// Data in a newer format has passed its checksum. It is not damaged, and a repair would only destroy it.
	if errors.Is(err, ErrNewer) {
		return
	}

	// The raft log always has the entries of the newest sealed segment, but not those of older ones.
	held := sc.log.isHead(s)
	before := sc.note(s, func(f *finding) {
		if f.damage == "" {
			f.postpone()
		}
		f.held = f.held || f.damage == "" && held
		f.damage = fmt.Sprint(err)
	})
	if before.damage != "" {
		return
	}

	sc.log.Repairer.wake()
	sc.wake()
	sc.save()
	sc.log.options.Logger.Error("a segment is corrupt: reads of its corrupt records fail",
		"segment", s.name(), "dir", s.dir, "error", err, "do", sc.advice(held))
}

// noteDamage records damage if err, from a read of the segment, is caused by damage. It returns err.
func (sc *Scrubber) noteDamage(s *segment, err error) error {
	if errors.Is(err, ErrCorrupt) {
		sc.log.metrics.damaged.Inc()
		sc.markDamaged(s, err)
	}
	return err
}

// advice returns what the operator should do about a damaged segment.
func (sc *Scrubber) advice(held bool) string {
	if sc.log.options.Replicated {
		return "nothing: it will be fetched from another node"
	}
	if held {
		return fmt.Sprintf("stop the node, move this directory and every newer one out of %s, and start the node: the "+
			"Raft log still has their entries, and rebuilds them",
			filepath.Join(sc.log.options.Dir, segmentsDir))
	}
	return "restore the data directory from a backup; until then, intact records of the segment can be read"
}

func (l *Log) isHead(s *segment) bool {
	head, ok := l.Head()
	return ok && head.Number == s.Last
}

// RepairLogStart returns the first entry of the raft log that is needed to rebuild a damaged segment. ok is false if
// there is no such segment.
func (sc *Scrubber) RepairLogStart() (from uint64, ok bool) {
	for _, s := range sc.log.set.segments() {
		if summary := s.summary.Load(); summary != nil && sc.finding(s).held {
			return summary.From, true // the oldest
		}
	}
	return 0, false
}

// CheckSegments returns an error that names the damaged segments and missing records, or nil if there are none.
func (sc *Scrubber) CheckSegments() error {
	var errs []error
	for _, s := range sc.log.set.segments() {
		if f := sc.finding(s); f.damage != "" {
			errs = append(errs, fmt.Errorf("segment %s is corrupt; %s: %s", s.name(), sc.advice(f.held), f.damage))
		}
	}
	return errors.Join(append(errs, sc.log.Repairer.missingRecords())...)
}

// Request requests a check of all sealed segments. It runs in the background, at the configured rate.
func (sc *Scrubber) Request() {
	sc.mu.Lock()
	sc.requested = time.Now()
	sc.mu.Unlock()
	for _, s := range sealedOf(sc.log.set.segments()) {
		sc.note(s, func(f *finding) { f.due = true })
	}
	sc.wake()
}

// ScrubStatus is the progress of the scrub.
type ScrubStatus struct {
	Segment        string    // the segment being checked; "" = none
	Asked          time.Time // when a pass was last requested; zero = never since the start
	Oldest         time.Time // the oldest of the segments' last checks; zero = nothing is sealed
	Due, Sealed    int       // number of segments that wait to be checked, and of all sealed segments
	DueBytes       int64     // disk space of the segments that wait
	Damaged        int
	BytesPerSecond int64
	Interval       time.Duration
}

// Status returns the progress of the scrub.
func (sc *Scrubber) Status() ScrubStatus {
	st := ScrubStatus{BytesPerSecond: sc.log.options.ScrubBytesPerSecond, Interval: sc.log.options.ScrubInterval}

	// Segments that the start could not read are not in the set, but count as damaged.
	st.Damaged = len(sc.log.Repairer.unreadable())

	sc.mu.Lock()
	defer sc.mu.Unlock()

	st.Segment = sc.current
	st.Asked = sc.requested
	since := time.Now().Add(-sc.log.options.ScrubInterval)
	for _, s := range sealedOf(sc.log.set.segments()) {
		st.Sealed++
		f := s.finding
		if f.damage != "" {
			st.Damaged++
		}
		if st.Oldest.IsZero() || f.checked.Before(st.Oldest) {
			st.Oldest = f.checked
		}
		if f.due || f.checked.Before(since) {
			st.Due++
			st.DueBytes += s.summary.Load().diskBytes()
		}
	}

	return st
}

// age returns the time since the oldest check.
func (s ScrubStatus) age() time.Duration {
	if s.Oldest.IsZero() {
		return 0
	}
	return max(time.Since(s.Oldest), 0)
}

// ErrNoSegment means that there is no segment with this name.
var ErrNoSegment = errors.New("there is no such segment; it may have been deleted or merged")

// VerifySegment checks one sealed segment now, at a limited rate (0 = no limit), and returns its status, which includes
// any damage. If the segment is not sealed yet, only its status is returned. Concurrent calls wait for each other.
func (sc *Scrubber) VerifySegment(ctx context.Context, name string, bytesPerSecond int64) (SegmentStatus, error) {
	s := sc.log.set.named(name)
	if s == nil {
		return SegmentStatus{}, fmt.Errorf("segment %s: %w", name, ErrNoSegment)
	}
	if s.summary.Load() == nil {
		return sc.log.statusOf(s), nil
	}

	select {
	case sc.verifying <- struct{}{}:
		defer func() { <-sc.verifying }()
	case <-ctx.Done():
		return SegmentStatus{}, context.Cause(ctx)
	}

	var limit *rate.Limiter
	if bytesPerSecond > 0 {
		limit = rate.NewLimiter(rate.Limit(bytesPerSecond), ScrubBytesPerSecondMin)
	}

	// Damage is no error of this call: it is part of the status.
	if err := sc.check(ctx, s, limit); err != nil && !errors.Is(err, ErrCorrupt) {
		return SegmentStatus{}, fmt.Errorf("segment %s: %w", name, err)
	}
	if !sc.log.set.has(s) {
		return SegmentStatus{}, fmt.Errorf("segment %s: %w", name, ErrNoSegment)
	}
	return sc.log.statusOf(s), nil
}
