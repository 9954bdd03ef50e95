package retention

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
)

// ProposeFunc proposes a command and waits for its result: cluster.Replica.ProposeAndWait.
type ProposeFunc func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)

// ActiveSegment knows the size and the age of the active segment. The state machine updates it, and the Rotator reads
// it.
type ActiveSegment struct {
	ownLimit int64         // this node's own limit for the size of a segment
	signal   chan struct{} // cap 1: the first entry has come, the segment may end early, or it is full

	mu    sync.Mutex
	full  int64     // Guarded by mu. The smallest limit of all nodes.
	bytes int64     // Guarded by mu. The size of the segment's entries.
	since time.Time // Guarded by mu. When the first of them came.
}

// NewActiveSegment makes an empty segment that is full with the given size.
func NewActiveSegment(full int64) *ActiveSegment {
	return &ActiveSegment{ownLimit: full, full: full, signal: make(chan struct{}, 1)}
}

// Limit sets the smallest size of segments that another node has asked for; 0 = none has.
func (s *ActiveSegment) Limit(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.full = s.ownLimit
	if bytes > 0 {
		s.full = min(s.ownLimit, max(bytes, storage.SegmentBytesMin))
	}
}

// Full returns the size with which the segment is full.
func (s *ActiveSegment) Full() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.full
}

// Add notes an entry.
func (s *ActiveSegment) Add(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	first := s.bytes == 0
	small := s.bytes < storage.SegmentBytesEarly
	if first {
		s.since = time.Now()
	}

	s.bytes += int64(bytes)
	if first || s.bytes >= s.full || small && s.bytes >= storage.SegmentBytesEarly {
		tick.Wake(s.signal)
	}
}

// Reset notes that a new segment has begun.
func (s *ActiveSegment) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bytes = 0
}

// Empty reports whether no entry was noted.
func (s *ActiveSegment) Empty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes == 0
}

// due reports whether the segment must be rotated now and, if not, when to check again. For an empty segment that time
// is 0, because its first entry sends a signal.
func (s *ActiveSegment) due(age time.Duration, endsEarly func(bytes int64) bool) (now bool, in time.Duration) {
	s.mu.Lock()
	bytes := s.bytes
	full := s.full
	open := time.Since(s.since)
	s.mu.Unlock()

	in = age - open
	switch {
	case bytes == 0:
		return false, 0
	case bytes >= full || in <= 0:
		return true, in
	case bytes >= storage.SegmentBytesEarly:
		return open >= earlyAgeMin && endsEarly(bytes), min(in, earlyEvery)
	}

	return false, in
}

const (
	earlyAgeMin = 2 * time.Second // so that the fastest publishers get full segments, which cost less
	earlyEvery  = time.Second     // interval for checking whether a segment should end early
)

// rotateRetry is the time until a leader that could not rotate tries again.
const rotateRetry = time.Second

// Rotator starts a new segment when the active one is full or old. The leader proposes that, and every replica does it
// at the same entry.
type Rotator struct {
	Segment   *ActiveSegment
	Age       time.Duration          // after which a segment is rotated although it is not full
	EndsEarly func(bytes int64) bool // storage.Log.EndsEarly
	Node      *raftnode.Node
	View      func() *state.View
	Propose   ProposeFunc
	Logger    *slog.Logger
}

// Run rotates until ctx ends.
func (r *Rotator) Run(ctx context.Context) {
	timer := time.NewTimer(r.Age)
	defer timer.Stop()

	for {
		select {
		case <-r.Segment.signal:
		case <-timer.C:
		case <-ctx.Done():
			return
		}

		now, in := r.Segment.due(r.Age, r.EndsEarly)
		if now {
			in = rotateRetry // also on a follower, which may become the leader
			if err := r.Rotate(ctx); err != nil {
				r.Logger.Warn("the next log segment was not started; retrying; if this repeats, see: waxwing cluster status",
					"error", err)
			}
		}

		if in > 0 {
			timer.Reset(in)
		}
	}
}

// Rotate ends the active segment, if this node leads, and returns once that is applied. Sealing goes on in the
// background. A second command for the same segment changes nothing.
func (r *Rotator) Rotate(ctx context.Context) error {
	if !r.Node.Leader().AwaitReady(ctx) {
		return nil
	}
	_, _, err := r.Propose(ctx, state.Encode(&state.RotateSegment{Segment: r.View().Segment()}))
	return err
}
