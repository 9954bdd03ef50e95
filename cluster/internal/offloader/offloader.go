package offloader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// UploadsDefault is the default of Options.Uploads.
const UploadsDefault = 16

const (
	pollEvery       = 250 * time.Millisecond
	planTimeDivisor = 20 // while there is nothing to do, planning takes at most a twentieth of the time
	retryMin        = time.Second
	retryMax        = 10 * time.Second

	// A step that takes longer than longStep slows down publishers. It is less than background.Lease, so that a limit
	// lasts until the next step renews it.
	longStep = 500 * time.Millisecond

	// A slowed identity needs at least roomSeconds to fill the remaining room on the disk.
	roomSeconds    = 10
	publishRateMin = 256 << 10 // bytes per second
)

// Options of an Offloader.
type Options struct {
	Log     *tier.Log // must have a bucket
	View    func() *state.View
	NowMs   func() int64 // log time
	Propose func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)
	Logger  *slog.Logger

	Keep        time.Duration // how far back the archive can restore
	RetainEvery time.Duration // how often the retention limits of topics are checked
	Uploads     int           // the number of concurrent uploads; each holds 12 MiB

	OtherDiskShort func() bool // reports whether another node is short of disk space

	Guard *cloneguard.Guard

	// InspectArchive reports the foreign objects in the archive to the guard.
	InspectArchive func(context.Context) error
	// FoundByMajority returns nil if this node and a majority of the voters find objects, each in its own bucket.
	FoundByMajority func(ctx context.Context, names []string) error
}

// Offloader is the part of a leader that writes the tier. Its methods may be used by many goroutines.
type Offloader struct {
	Options
	problems *background.Problems
	backlog  atomic.Uint64 // bytes that are due to move to the bucket
	urgent   atomic.Bool   // a disk needs the space that the current round frees
	stuck    atomic.Bool   // the last round failed without moving anything, and not just because of damage

	// If mayFree is set, a disk that is short of space can make records move once the number of the active segment has
	// reached freesFromSegment. See Freeing.
	mayFree          atomic.Bool
	freesFromSegment atomic.Uint64

	mu     sync.Mutex
	advice []string // Guarded by mu.
}

// The jobs of an offloader.
const (
	offloading   background.Job = "offload"
	retaining    background.Job = "retention"
	snapshotting background.Job = "gc-snapshot"
	sweeping     background.Job = "sweep"
)

// allJobs is the order in which the status prefers their errors.
var allJobs = []background.Job{offloading, retaining, snapshotting, sweeping}

// New makes an offloader.
func New(o Options) *Offloader {
	o.Uploads = cmp.Or(o.Uploads, UploadsDefault)
	problems := &background.Problems{Logger: o.Logger, Recovered: "tiering recovered",
		Failed: "tiering failed; the node tries again by itself; if this lasts, see docs/runbooks/archive.md"}
	return &Offloader{Options: o, problems: problems}
}

// term holds the state of the offloader for one term of leadership.
type term struct {
	*Offloader
	bucketShared     bool                // a majority has found this leader's last objects, so no probe is needed
	retainedAt       time.Time           // when retention was last applied
	overdueCheckedAt time.Time           // when addOverdue last ran
	erasing          []topic.PartitionID // partitions to visit before the next GC snapshot; nil if none is begun

	limitedAt time.Time // when publishers were last slowed down
	peakRate  float64   // their highest rate since the slowing began, in bytes per second
}

// Lead offloads and sweeps until ctx ends. ctx must end when this node no longer leads.
func (o *Offloader) Lead(ctx context.Context) {
	// A follower must not report the problems and the backlog of its last term as leader.
	defer func() {
		o.problems.Clear(allJobs...)

		o.mu.Lock()
		defer o.mu.Unlock()
		o.advice = nil
		o.backlog.Store(0)
		o.mayFree.Store(false)
		o.stuck.Store(false)
	}()
	defer tick.Start(ctx, o.sweepLoop)()
	defer tick.Start(ctx, o.heartbeatLoop)()

	t := &term{Offloader: o}
	pause := pollEvery
	backoff := tick.Backoff{Min: retryMin, Max: retryMax}
	for tick.Pause(ctx, pause) {
		var failed bool
		pause, failed = t.step(ctx)
		if failed {
			pause = backoff.Next()
			o.mayFree.Store(false)
		} else {
			backoff.Reset()
		}
	}
}

// step runs the jobs that change tiers: retention, offloading and GC snapshots. They run one after the other, because
// the state machine refuses a change that was made for an outdated tier. step returns the pause before the next step.
func (t *term) step(ctx context.Context) (pause time.Duration, failed bool) {
	// A fenced cluster was replaced by another one, and no longer changes the tier.
	if t.View().Fencing().ReplacedBy != "" {
		t.mayFree.Store(false)
		return retryMax, false
	}

	// slowPublishers starts now, and runs until the step ends. It throttles tiered topics if the step takes long.
	defer tick.Start(ctx, t.slowPublishers)()

	if time.Since(t.retainedAt) >= t.RetainEvery {
		t.problems.Report(ctx, retaining, t.runMaintenance(ctx, t.retain))
		t.retainedAt = time.Now()
	}

	began := time.Now()
	r, planErr := t.plan()
	pause = max(pollEvery, planTimeDivisor*time.Since(began))

	moved, err := t.offload(ctx, r)
	t.stuck.Store(err != nil && moved == 0 && !errors.Is(err, storage.ErrCorrupt))
	t.problems.Report(ctx, offloading, cmp.Or(err, planErr))
	if err != nil {
		// Look for overdue records again at once. Otherwise the next round would lack them, and seem to succeed.
		t.overdueCheckedAt = time.Time{}
	}

	if t.gcSnapshotDue() {
		snapshotErr := t.runMaintenance(ctx, t.gcSnapshotStep)
		t.problems.Report(ctx, snapshotting, snapshotErr)
		err = cmp.Or(err, snapshotErr)
	}

	// Continue without a pause while there is progress, even if some partitions have failed.
	if moved > 0 || len(t.erasing) > 0 && err == nil {
		return 0, false
	}
	return pause, err != nil
}

// runMaintenance runs a job that frees no disk space. If the job takes long, Freeing turns false, so that nobody waits
// for space from the next round.
func (t *term) runMaintenance(ctx context.Context, job func(context.Context) error) error {
	slow := time.AfterFunc(pollEvery, func() { t.mayFree.Store(false) })
	defer slow.Stop()
	return job(ctx)
}

// offload uploads the records of a round, and lets the disks drop them. It returns the number of partitions whose
// records have moved.
func (t *term) offload(ctx context.Context, r round) (int, error) {
	if len(r.ends) == 0 {
		return 0, nil
	}

	t.urgent.Store(r.urgent)
	defer t.urgent.Store(false)

	if err := t.prepareBucket(ctx); err != nil {
		return 0, err
	}

	return t.change(ctx, r.partitions(), func(w *tier.Writer, p *topicstate.Partition) (*tierstate.TierChange, error) {
		// The records may have been trimmed since the round was planned.
		if r.ends[p.ID] <= p.Local() {
			return nil, nil
		}

		task := t.Log.Scheduler().Task(t.isBehind)
		return w.Append(ctx, p, r.ends[p.ID], func(from topic.Offset, most int, dst []byte) ([]byte, error) {
			task.Yield()
			if ctx.Err() != nil { // the log may be closed
				return nil, context.Cause(ctx)
			}
			dst, _, _, err := t.Log.ReadLocal(w.View, p.ID, from, most, dst)
			return dst, err
		})
	})
}

// slowPublishers limits the publishes to tiered topics during a long step, until ctx ends. Publishers that are faster
// than the bucket then wait, instead of filling the disk and being refused. It does nothing while the bucket fails,
// because waiting would not help.
func (t *term) slowPublishers(ctx context.Context) {
	if t.stuck.Load() || !tick.Pause(ctx, longStep) {
		return
	}

	scheduler := t.Log.Scheduler()
	for now := range tick.NowAndEvery(ctx, pollEvery) {
		// The last limit has long expired, so forget the rate from that time.
		if now.Sub(t.limitedAt) > 2*background.Lease {
			t.peakRate = 0
		}

		// A limit far above the publishers' demand is not needed. The demand is their peak rate, because the current rate may
		// be low just because of the last limit.
		rate := max(t.Log.Local.Space().Room()/roomSeconds, publishRateMin)
		t.peakRate = max(t.peakRate, scheduler.Rate())
		if float64(rate) > 2*t.peakRate {
			continue
		}

		t.limitedAt = now
		view := t.View()
		view.StoredTopics(func(topic *topicstate.Topic) bool {
			if topic.Spec.Tiered {
				scheduler.Limit(string(view.FinalName(topic)), rate)
			}
			return true
		})
	}
}

// isBehind reports whether uploads must run at full speed.
func (o *Offloader) isBehind() bool {
	s := o.Log.Local.Space()
	return o.urgent.Load() || s.Free < s.Total/4
}

// writer returns a writer for the current state.
func (o *Offloader) writer() *tier.Writer {
	return &tier.Writer{Store: o.Log.Store, View: o.View(), NowMs: o.NowMs()}
}

// change calls prepare for several partitions in parallel, which may upload objects, and commits the changes that
// succeed. They are committed together, so that whole segments become empty at once and are deleted instead of merged.
// It returns the number of changes that the state machine has applied.
func (t *term) change(ctx context.Context, ids []topic.PartitionID,
	prepare func(*tier.Writer, *topicstate.Partition) (*tierstate.TierChange, error)) (applied int, err error) {
	w := t.writer()
	var mu sync.Mutex
	var changes []tierstate.TierChange
	prepareErr := forEachParallel(ctx, t.Uploads, slices.Values(ids), func(id topic.PartitionID) error {
		p, exists := w.View.Partition(id)
		if !exists {
			return nil
		}

		c, err := prepare(w, &p)
		if err != nil {
			// The error does not matter if the records were deleted meanwhile.
			if now, exists := t.View().Partition(id); exists && now.Low <= p.Local() {
				return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
			}
			return nil
		}

		if c != nil {
			mu.Lock()
			defer mu.Unlock()
			changes = append(changes, *c)
		}
		return nil
	})

	// After the commit, the bucket has the only copy. So check that it is still the right one, because a mount may have
	// gone during the uploads, and that a majority finds the new objects.
	if len(changes) > 0 {
		err = t.Log.Store.CheckMarker(ctx, w.View.Tiering().ID)
	}
	if err == nil {
		err = t.confirm(ctx, newObjects(changes))
	}

	for some := range slices.Chunk(changes, tierstate.TierChangesMax) {
		if err == nil {
			var r apply.Result
			r, err = t.propose(ctx, state.Encode(&state.ChangeTiers{ID: w.View.Tiering().ID, At: w.View.Applied(),
				Changes: some}))
			applied += int(r.Count)
		}
	}

	return applied, cmp.Or(err, prepareErr)
}

// newObjects returns the names of the objects that changes add.
func newObjects(changes []tierstate.TierChange) (names []string) {
	for _, c := range changes {
		for _, link := range c.Objects {
			names = append(names, tier.Name(c.Partition, link.Table.TierObject))
		}
	}

	return names
}

// propose commits a command. A refusal by the state machine is an error, too.
func (o *Offloader) propose(ctx context.Context, cmd []byte) (r apply.Result, _ error) {
	err := failpoint.Step("tier.propose", func() (err error) {
		if err = context.Cause(ctx); err == nil {
			r, _, err = o.Propose(ctx, cmd)
		}
		return err
	})
	if err == nil && !r.Status.Done() {
		err = errors.New(r.Text)
	}
	return r, err
}

// Freeing reports whether a disk that is short of space may soon get some. It is false for a nil offloader.
func (o *Offloader) Freeing() bool {
	if o == nil || o.stuck.Load() || !o.mayFree.Load() {
		return false
	}

	from := o.freesFromSegment.Load() // before the view, which is then at least as new as that of the plan
	return o.View().Segment() >= from
}

// Describe adds the leader's backlog, advice and error to a status, and returns it. Both o and s may be nil. If s is
// nil, it makes a status when it has advice or an error: objects may wait for a sweep after the last tiered topic is
// gone.
func (o *Offloader) Describe(s *protocol.TierStatus) *protocol.TierStatus {
	if o == nil {
		return s
	}

	err := o.problems.First(allJobs...)

	o.mu.Lock()
	defer o.mu.Unlock()

	if s == nil && err == nil && len(o.advice) == 0 {
		return nil
	}

	s = cmp.Or(s, new(protocol.TierStatus))
	s.BacklogBytes = o.backlog.Load()
	s.Advice = o.advice
	if err != nil {
		s.Error = err.Error()
	}
	return s
}
