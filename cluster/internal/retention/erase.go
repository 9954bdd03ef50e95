package retention

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	eraseEvery = 500 * time.Millisecond // interval for checking what must be erased
	eraseRetry = 10 * time.Second       // after a round has failed
	eraseRest  = 10 * time.Second       // after a round has ended, for the nodes to complete it

	// eraseRotations is how many more segments are sealed after the one that a round ends. Only then may that segment be
	// rewritten, and its entries be deleted from the raft log.
	eraseRotations = 2

	erasePacedDivisor   = 32 // a round yields to publishers for 1/32 of Eraser.Within
	eraseArchiveDivisor = 4  // a round waits for the archive for 1/4 of Eraser.Within
)

// Eraser takes deleted and expired records off the disks, in rounds (docs/internals/storage.md). The leader begins a
// round, and proposes its merges. Every node then deletes its raft log up to there, and finds out when it is done.
type Eraser struct {
	Within       time.Duration // deadline after a deletion; with 0, rounds begin only on request
	Retention    *Retention
	Cleaning     *Cleaning
	Rotator      *Rotator
	Trimmer      *LogTrimmer
	DeleteUnused func() bool                                 // segmentsync.Installer.DeleteUnused
	Submit       func(ctx context.Context, cmd []byte) error // to whichever node leads

	reported uint64 // Owned by Lead. The entry that began the last round whose jobs were reported.

	mu      sync.Mutex
	erased  uint64 // Guarded by mu. The entry that began the last round that this node has completed.
	sinceMs int64  // Guarded by mu. Time of the oldest deletion in the rounds after it.
	problem error  // Guarded by mu. Why the round of this leader does not end.

	erasedJobs map[topic.GroupID]ErasedJobs // Guarded by mu. It is replaced, and never changed.

	runningJobs RunningJobs // Guarded by mu. It is nil until SetRunningJobs.
}

// Readable returns which records can be read in a state, at a log time.
func Readable(view *state.View, atMs int64) *storage.Readable {
	return &storage.Readable{AtMs: atMs, Low: view.Local, Sparse: view.SchedulePartition(), Has: view.IsScheduledAt}
}

// Status returns the entry before which this node has erased all deletions, the age of the oldest deletion that it has
// not erased, and, on the leader, why a round does not end.
func (e *Eraser) Status() (erased uint64, age time.Duration, problem error) {
	round := e.Retention.View().Erasure()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.erased < round.Index {
		e.sinceMs = plan.Earliest(e.sinceMs, round.SinceMs)
	}
	return e.erased, e.ageOf(plan.Earliest(e.sinceMs, round.DeletedMs)), e.problem
}

// ageOf returns the time since a deletion, or since the first stored record expired if that was earlier.
func (e *Eraser) ageOf(deletedMs int64) time.Duration {
	if ms := plan.Earliest(deletedMs, e.Retention.Log.FirstExpiryMs()); ms > 0 {
		return time.Duration(max(e.Retention.Clock.NowMs()-ms, 0)) * time.Millisecond
	}
	return 0
}

// Late reports whether this node has not completed the last round, and cannot wait for the archive any longer.
func (e *Eraser) Late() bool {
	round := e.Retention.View().Erasure()
	waitMax := followerEraseTime
	if !round.Compact { // only a round that an admin has requested compacts
		waitMax = max(waitMax, e.Within/eraseArchiveDivisor)
	}
	erased, _, _ := e.Status()
	return erased < round.Index && e.Retention.Clock.NowMs()-round.AtMs >= waitMax.Milliseconds()
}

// Room says why the disk has no room for a round, which needs a file of the raft log and new segments, or returns nil.
func (e *Eraser) Room() error {
	if err := e.Retention.Log.RoomForEntries(0); err != nil {
		return fmt.Errorf("erasing needs more free space: %w", err)
	}
	return nil
}

// begin begins a round, if the disk has room.
func (e *Eraser) begin(ctx context.Context) error {
	if err := e.Room(); err != nil {
		return err
	}
	return e.Submit(ctx, state.Encode(&state.BeginErase{}))
}

// Run does this node's part of each round, until ctx ends. It deletes the raft log up to the round's entry, and records
// the round as erased once no file on this node holds the deleted records.
func (e *Eraser) Run(ctx context.Context) {
	for range tick.Aligned(ctx, eraseEvery) {
		round := e.Retention.View().Erasure()
		erased, age, _ := e.Status()
		if erased >= round.Index {
			// No round is open here. Begin one if the raft log still has entries under an old encryption key.
			e.beginForKeys(ctx)
			continue
		}

		// Work at full speed if an admin has requested the round, or time is short. A round normally begins when half
		// of Within has passed. A round for a new key has no deletion, so its own age counts.
		roundIsOld := e.Within > 0 && e.ageOf(round.AtMs) >= e.Within/2
		deletionIsOld := age >= e.Within/2+e.Within/erasePacedDivisor
		if round.Compact || roundIsOld || deletionIsOld {
			e.Retention.Log.Scheduler().Hurry()
		}

		// A standby behind a slow link may never catch up, so the log is kept for it only briefly.
		ignore := func(node string) bool {
			return e.Retention.View().IsStandby(node) && e.Retention.Clock.NowMs()-round.AtMs > standbyEraseTime.Milliseconds()
		}

		// deleted says that the raft log no longer serves the entries, and gone that their files are removed too. Once the
		// round is late, even entries that the archive lacks are deleted.
		deleted, gone := e.Trimmer.trimErased(round.Index, e.Late(), ignore)
		switch {
		case !round.Done || !deleted:
		// The leader is still merging, or the entries are still needed.
		case !gone:
			// The entries share a file with later ones, because the disk was too full to end the file when the round
			// began. If that lasts, a new round ends the file.
			if tick.Pause(ctx, eraseRetry) && e.Retention.View().Erasure().Index == round.Index {
				if _, gone = e.Trimmer.trimErased(round.Index, e.Late(), ignore); !gone {
					_ = e.begin(ctx) // after an error, a later tick tries again
				}
			}
		case !e.Retention.Log.Rekey(round.Segment) && e.Retention.Log.FollowsLayout(round.Segment) && e.DeleteUnused():
			// No segment has an old key, all merges are done here, and no fetched copy is left. The checks also do work: Rekey
			// wakes the compactor if it finds an old key, and DeleteUnused deletes the copies.
			e.mu.Lock()
			e.erased = round.Index
			e.sinceMs = 0
			e.mu.Unlock()
		}
	}
}

// beginForKeys begins a round if the raft log has entries that are not encrypted with the current key. The round
// deletes these entries, and seals the active segment, which has the old key too. Storage rewrites sealed segments by
// itself.
func (e *Eraser) beginForKeys(ctx context.Context) {
	keys := e.Retention.Log.Keys()
	if len(keys.IDs()) == 0 {
		return
	}

	e.Retention.Log.Rekey(math.MaxUint64)
	if slices.ContainsFunc(e.Trimmer.RaftLog.KeysInUse(), func(id keyring.ID) bool { return id != keys.Current() }) {
		last := e.Retention.View().Erasure().Index
		err := e.begin(ctx)

		// A follower applies the command a little later. Wait for that, or the next tick would begin another round.
		for err == nil && e.Retention.View().Erasure().Index == last && tick.Pause(ctx, mergePoll) {
		}
		if err != nil && ctx.Err() == nil {
			e.Retention.Logger.Warn("data with an old encryption key is not rewritten yet; retrying; keep the old key; if "+
				"this repeats, see: waxwing cluster status", "error", err)
			tick.Pause(ctx, eraseRetry)
		}
	}
}

// Lead begins rounds and carries them out until ctx ends, which it must when this node no longer leads. A round begins
// after half of the time that is allowed.
func (e *Eraser) Lead(ctx context.Context) {
	defer e.setProblem(nil)

	var restUntil time.Time
	hasFailed := false

	for range tick.Every(ctx, eraseEvery) {
		round := e.Retention.View().Erasure()
		isOpen := round.Index > 0 && !round.Done

		// A node completes only the newest round, so rounds that follow at once would keep it from completing any. A round
		// that fails is still replaced, or it would hold back all later deletions.
		mayBegin := (!isOpen || hasFailed) && !time.Now().Before(restUntil)

		var err error
		switch {
		case mayBegin && e.isDue(&round):
			err = e.begin(ctx)
			hasFailed = false
		case isOpen:
			err = e.erase(ctx, &round)
			hasFailed = err != nil
			if !hasFailed {
				restUntil = time.Now().Add(eraseRest)
			}
		}

		e.setProblem(err)
		if err != nil && ctx.Err() == nil {
			e.Retention.Logger.Warn("deleted records were not erased; retrying; if this repeats, see: waxwing cluster status",
				"error", err)
			tick.Pause(ctx, eraseRetry)
		}
	}
}

// isDue reports whether half of the allowed time has passed, both since a deletion and since the last round began.
func (e *Eraser) isDue(last *segmentstate.Erasure) bool {
	sinceRoundMs := e.Retention.Clock.NowMs() - last.AtMs
	return e.Within > 0 && e.ageOf(last.DeletedMs) >= e.Within/2 && sinceRoundMs >= e.Within.Milliseconds()/2
}

func (e *Eraser) setProblem(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.problem = nil
	if err != nil {
		e.problem = fmt.Errorf("erasing waits: %w", err)
	}
}

// erase carries out the leader's part of a round: it rewrites every segment that holds unreadable records, and then
// proposes the end of the round. It can be repeated, so a new leader continues the round.
func (e *Eraser) erase(ctx context.Context, round *segmentstate.Erasure) error {
	log := e.Retention.Log
	view := e.Retention.View

	// The newest segments cannot be rewritten, so push the round's last segment back.
	for ctx.Err() == nil && view().Segment() <= round.Segment+eraseRotations {
		if err := e.Room(); err != nil {
			return err
		}
		if err := e.Rotator.Rotate(ctx); err != nil {
			return err
		}
	}

	if err := log.WaitSealed(ctx, round.Segment+eraseRotations); err != nil {
		return err
	}

	e.reportJobs(ctx, round)

	var errs []error
	if round.Compact {
		// A requested round covers deletions that retention has not carried out yet. Deleted dead letters free their
		// originals, and cleaning leaves the front of a queue to retention. So retention runs before it, and after it.
		errs = append(errs, e.Retention.Apply(ctx))
		errs = append(errs, e.Cleaning.compact(ctx, true))
		errs = append(errs, e.Retention.Apply(ctx))
	}

	for from := uint64(1); from <= round.Segment && ctx.Err() == nil; {
		var next uint64
		err := e.Cleaning.Merger.rewrite(ctx, func() (m *plan.Merge, err error) {
			m, next, err = log.PlanErase(from, round.Segment, Readable(view(), round.AtMs))
			return m, err
		}, ctx.Err)

		// Skip a segment that fails, so that the others are still erased. The round then stays open.
		errs = append(errs, err)
		if err != nil {
			next = max(next, from+1)
		}
		from = next
	}

	if err := errors.Join(append(errs, ctx.Err())...); err != nil {
		return err
	}
	return e.Cleaning.propose(ctx, state.Encode(&segmentstate.EndErase{Index: round.Index}))
}
