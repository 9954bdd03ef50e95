package retention

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	reclaimEvery     = 250 * time.Millisecond // interval for checking the disk
	reclaimBusyEvery = 10 * time.Millisecond  // the interval while space is being freed
	reclaimWaitMax   = 10 * time.Second       // how long publishes wait for space
	leaderWait       = 50 * time.Millisecond  // a leader's disk is full after this long without progress
	followerWait     = 3 * time.Second        // how long a follower gives the leader to free its disk
	reclaimBytesMin  = 256 << 10              // less is not worth waiting for
)

// Reclaimer frees disk space at once when a disk of the cluster gets short of it, while publishes wait. Every node
// trims its raft log. The leader also applies retention, merges, and rotates until deleted records are in old segments.
// A disk counts as full only if that does not help.
type Reclaimer struct {
	Retention  *Retention
	Merger     *Merger
	Rotator    *Rotator
	Trimmer    *LogTrimmer
	Queued     func() int               // bytes of commands that are not applied yet
	Others     func() protocol.NodeFull // what the other nodes have reported, taken together
	Offloading func() bool              // records are on their way to the bucket, to make room

	// Owned by Run.
	retained uint64    // Merger.AppliedBytes when retention was last applied
	roomAt   time.Time // when the disk was last above its guard
	busyAt   time.Time // when space was last being freed

	full atomic.Bool

	mu      sync.Mutex
	checked chan struct{} // Guarded by mu. Closed after the next check; nil if nobody waits.
}

// Space returns the free disk space for publishes: as last measured, less what was written since and what is queued.
func (r *Reclaimer) Space() storage.Space {
	s := r.Merger.Log.Space()
	s.Reserve(uint64(storage.DiskFactor * r.Queued()))
	return s
}

// Full reports whether the disk is below its guard, and nothing more can be freed.
func (r *Reclaimer) Full() bool { return r.full.Load() && r.Space().Full() }

// AwaitSpace returns the free space. While it is below the guard and some may be freed, it waits up to 10 s.
func (r *Reclaimer) AwaitSpace() storage.Space {
	var late <-chan time.Time
	for {
		s := r.Space()
		if !s.Full() || r.full.Load() {
			return s
		}
		if late == nil {
			late = time.After(reclaimWaitMax)
		}

		select {
		case <-r.nextCheck():
		case <-late:
			return s
		}
	}
}

func (r *Reclaimer) nextCheck() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.checked == nil {
		r.checked = make(chan struct{})
	}
	return r.checked
}

// Run watches the disks until ctx ends.
func (r *Reclaimer) Run(ctx context.Context) {
	defer r.endCheck()
	defer r.full.Store(true) // nobody frees space any more

	r.roomAt = time.Now()
	r.busyAt = time.Now()
	for next := time.Duration(0); tick.Pause(ctx, next); r.endCheck() {
		next = tick.UntilMultiple(reclaimEvery)
		busy, err := r.reclaim(ctx)
		if err != nil && ctx.Err() == nil {
			r.Merger.Logger.Debug("disk space was not freed; retrying", "error", err)
		}
		r.updateFull(busy)
		if (busy || r.Space().Full()) && !r.full.Load() {
			next = reclaimBusyEvery
		}
	}
}

func (r *Reclaimer) endCheck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.checked != nil {
		close(r.checked)
		r.checked = nil
	}
}

// reclaim takes the next step if a disk is short of space, and reports whether more space may become free. A disk is
// full below its guard, the free space that publishes need, and short when it is close to that.
func (r *Reclaimer) reclaim(ctx context.Context) (busy bool, err error) {
	log := r.Merger.Log
	own := r.Space()
	others := r.Others()

	// Even without a shortage, segments must not be larger than another node has asked for.
	r.Rotator.Segment.Limit(others.SegmentBytes)
	if !own.Short() && !others.Short {
		return false, nil
	}

	log.Scheduler().Hurry()

	// Publishers wait, even if only the queued commands make the disk full.
	if own.Full() {
		r.Trimmer.Pin.Release()
	}

	// The raft log is normally trimmed after a seal, but a full disk seals nothing.
	if h, ok := log.Head(); ok && own.Short() {
		r.Trimmer.Trim(h)
	} else if others.Full {
		// The full node may have no room for the entries that it lacks. Without them it gets segments, which may fit.
		r.Trimmer.TrimAll()
	}

	// Queued commands count as progress, because Space has reserved room for them.
	busy = r.Queued() >= reclaimBytesMin && log.Stuck() == nil || log.Freeing() || r.Offloading()
	if !r.Merger.Node.Leader().Get().Ready {
		return busy, nil // the remaining steps need commands
	}

	// Retention runs ahead of its interval, but only if enough has been written since the last time.
	if applied := r.Merger.AppliedBytes(); applied-r.retained >= reclaimBytesMin {
		err = r.Retention.Apply(ctx)
		busy = true
		r.retained = r.Merger.AppliedBytes()
	}

	// Deleted records in the newest segments can be freed only after a rotation. That is worth it for a whole segment of
	// them, or for much less if a disk is already full.
	deadBytesMin := uint64(r.Rotator.Segment.Full())
	if own.Full() || others.Full {
		deadBytesMin /= 16
	}

	if m, failed := r.Merger.propose(ctx, always(log.PlanShort)); m != nil {
		return true, errors.Join(err, failed)
	}

	// Rotating also helps a node that had no room for a recent entry: it can get segments instead, but only after two more
	// rotations, which an idle cluster would never make.
	if !busy && log.Stuck() == nil && (log.NewestDeadBytes() >= deadBytesMin || r.isNeeded(others.Refused)) {
		return true, errors.Join(err, r.Rotator.Rotate(ctx))
	}
	return busy, err
}

// isNeeded reports whether an entry is in the active or the newest sealed segment, so that the raft log must keep it. A
// node that has no room for that entry gets segments only after two more rotations. An idle cluster would make none.
func (r *Reclaimer) isNeeded(entry uint64) bool {
	h, _ := r.Merger.Log.Head()
	return entry > 0 && entry >= h.From && entry <= r.Merger.Node.CommitIndex()
}

// updateFull decides whether the disk counts as full, and logs when that changes. A disk below its guard is full once
// freeing has stopped making progress, or after reclaimWaitMax. busy says that space is still being freed.
func (r *Reclaimer) updateFull(busy bool) {
	if r.Space().Short() {
		r.Merger.Log.Measure() // the estimate does not include space that was just freed
	}

	s := r.Space()
	now := time.Now()
	waitMax := leaderWait
	if !r.Merger.Node.IsLeader() {
		waitMax = followerWait // a follower depends on the leader's commands
	}

	if !s.Full() {
		r.roomAt = now
	}
	if busy || !s.Full() {
		r.busyAt = now
	}

	switch was := r.full.Load(); {
	case was && !s.Full():
		r.full.Store(false)
		r.Merger.Logger.Info("the disk has more free space than storage.guard_bytes again",
			"free_bytes", s.Free, "guard_bytes", s.Guard)
	case !was && (now.Sub(r.busyAt) > waitMax || now.Sub(r.roomAt) > reclaimWaitMax):
		r.full.Store(true)
		r.Merger.Logger.Error("the disk has less free space than storage.guard_bytes: publishes are refused; free space or "+
			"shorten retention", "free_bytes", s.Free, "guard_bytes", s.Guard, "total_bytes", s.Total)
	}
}
