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

	"github.com/waxwing-mq/waxwing/cluster/internal/doubt"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// UploadsDefault is the default of Options.Uploads.
const UploadsDefault = 16

const (
	pollEvery = 250 * time.Millisecond
	planPart  = 20 // looking for work takes at most this part of the time
	retryMin  = time.Second
	retryMax  = 10 * time.Second

	longStep       = 500 * time.Millisecond // less than background.Lease, so a limit outlasts the change of steps
	roomSeconds    = 10                     // an identity takes at least so long to fill the room on the disk
	publishRateMin = 256 << 10              // bytes per second
)

// Options of an Offloader.
type Options struct {
	Log     *tier.Log // with a bucket
	View    func() *state.View
	NowMs   func() int64 // log time
	Propose func(ctx context.Context, cmd []byte) (state.Result, uint64, error)
	Logger  *slog.Logger

	Keep        time.Duration // of the archive
	RetainEvery time.Duration // between two checks of the limits of topics
	Uploads     int           // at a time; each holds 12 MiB

	OtherDiskShort func() bool

	Guard *doubt.Guard
	// InspectArchive tells the guard of the foreign objects that the archive has.
	InspectArchive func(context.Context) error
	// FoundByMajority returns nil if this node and a majority of the voters find objects, each in its own bucket.
	FoundByMajority func(ctx context.Context, names []string) error
}

// Offloader is the part of a leader that writes the tier. Its methods may be used by many goroutines.
type Offloader struct {
	Options
	backlog   atomic.Uint64
	urgent    atomic.Bool   // a disk needs the space that the current round frees
	stuck     atomic.Bool   // the last round has moved nothing, and not just because of damage
	freesFrom atomic.Uint64 // the active segment from which a short disk may make records move; 0 = none ever does

	mu       sync.Mutex
	problems [jobs]error // Guarded by mu. Why each job last failed; nil = it did not.
	advice   []string    // Guarded by mu.
}

type job int

const (
	offloading job = iota
	retaining
	marking
	sweeping
	jobs
)

// New makes an offloader.
func New(o Options) *Offloader {
	o.Uploads = cmp.Or(o.Uploads, UploadsDefault)
	return &Offloader{Options: o}
}

// term is the work of one leader.
type term struct {
	*Offloader
	shared   bool                // a majority has found the last objects of this leader
	retained time.Time           // when the limits of topics were last applied
	looked   time.Time           // when it last looked for overdue records
	erasing  []topic.PartitionID // that are still to be looked at before the next mark; nil = none is begun

	limitedAt time.Time // when publishers were last slowed down
	wanted    float64   // the most bytes per second that they have published since that began
}

// Lead works until ctx ends, which it must when this node no longer leads.
func (o *Offloader) Lead(ctx context.Context) {
	defer func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.problems = [jobs]error{}
		o.advice = nil
		o.backlog.Store(0)
		o.freesFrom.Store(0)
		o.stuck.Store(false)
	}()
	defer tick.Start(ctx, o.sweepLoop)()
	defer tick.Start(ctx, o.heartbeatLoop)()

	t := &term{Offloader: o}
	for pause, retry := pollEvery, retryMin; tick.Pause(ctx, pause); {
		var failed bool
		if pause, failed = t.step(ctx); failed {
			pause = retry
			retry = min(2*retry, retryMax)
			o.freesFrom.Store(0)
		} else {
			retry = retryMin
		}
	}
}

// step does all that changes tiers, one job after the other, so that the changes do not overtake each other. It returns
// the pause before the next step.
func (t *term) step(ctx context.Context) (pause time.Duration, failed bool) {
	if t.View().Fencing().ReplacedBy != "" {
		t.freesFrom.Store(0)
		return retryMax, false
	}
	defer tick.Start(ctx, t.slowPublishers)()

	if time.Since(t.retained) >= t.RetainEvery {
		t.report(ctx, retaining, t.aside(ctx, t.retain))
		t.retained = time.Now()
	}

	began := time.Now()
	r, planErr := t.plan()
	pause = max(pollEvery, planPart*time.Since(began))
	moved, err := t.offload(ctx, r)
	t.stuck.Store(err != nil && moved == 0 && !errors.Is(err, storage.ErrCorrupt))
	t.report(ctx, offloading, cmp.Or(err, planErr))
	if err != nil {
		t.looked = time.Time{} // or the next round would lack the overdue records, and seem to succeed
	}

	if t.markDue() {
		failed := t.aside(ctx, t.mark)
		t.report(ctx, marking, failed)
		err = cmp.Or(err, failed)
	}

	if moved > 0 || len(t.erasing) > 0 && err == nil {
		return 0, false
	}
	return pause, err != nil
}

// aside runs a job that frees no disk space. If it takes long, nobody waits for the next round.
func (t *term) aside(ctx context.Context, job func(context.Context) error) error {
	defer time.AfterFunc(pollEvery, func() { t.freesFrom.Store(0) }).Stop()
	return job(ctx)
}

// offload uploads the records of a round, and lets the disks drop them. It returns in how many partitions it has.
func (t *term) offload(ctx context.Context, r round) (int, error) {
	if len(r.ends) == 0 {
		return 0, nil
	}

	t.urgent.Store(r.urgent)
	defer t.urgent.Store(false)

	if err := t.prepareBucket(ctx); err != nil {
		return 0, err
	}

	return t.change(ctx, r.partitions(), func(w *tier.Writer, p *state.Partition) (*state.TierChange, error) {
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
// than the bucket then wait, before the disk gets short. That would not help while the bucket fails.
func (t *term) slowPublishers(ctx context.Context) {
	if t.stuck.Load() || !tick.Pause(ctx, longStep) {
		return
	}

	scheduler := t.Log.Scheduler()
	for now := range tick.NowAndEvery(ctx, pollEvery) {
		if now.Sub(t.limitedAt) > 2*background.Lease {
			t.wanted = 0
		}

		rate := max(t.Log.Space().Room()/roomSeconds, publishRateMin)
		t.wanted = max(t.wanted, scheduler.Rate())
		if float64(rate) > 2*t.wanted {
			continue
		}

		t.limitedAt = now
		t.View().Topics("", func(topic *state.Topic) bool {
			if topic.Spec.Tiered {
				scheduler.Limit(string(topic.Name), rate)
			}
			return true
		})
	}
}

// isBehind reports whether uploads must run at full speed.
func (o *Offloader) isBehind() bool {
	s := o.Log.Space()
	return o.urgent.Load() || s.Free < s.Total/4
}

// writer returns a writer for the current state.
func (o *Offloader) writer() *tier.Writer {
	return &tier.Writer{Store: o.Log.Store, View: o.View(), NowMs: o.NowMs()}
}

// change makes the changes of partitions side by side, and commits those that succeed. They apply together, so that
// whole segments die instead of being merged. It returns how many have applied.
func (t *term) change(ctx context.Context, ids []topic.PartitionID,
	of func(*tier.Writer, *state.Partition) (*state.TierChange, error)) (applied int, err error) {
	w := t.writer()
	var mu sync.Mutex
	var changes []state.TierChange
	failed := each(ctx, t.Uploads, slices.Values(ids), func(id topic.PartitionID) error {
		p, exists := w.View.Partition(id)
		if !exists {
			return nil
		}

		c, err := of(w, &p)
		if now, exists := t.View().Partition(id); err != nil && exists && now.Low <= p.Local() { // else a trim came first
			return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
		} else if err == nil && c != nil {
			mu.Lock()
			defer mu.Unlock()
			changes = append(changes, *c)
		}
		return nil
	})
	if len(changes) > 0 { // a mount may have gone meanwhile
		err = t.Log.Store.CheckMarker(ctx, w.View.Tiering().ID)
	}

	if err == nil {
		err = t.confirm(ctx, newObjects(changes))
	}

	for some := range slices.Chunk(changes, state.TierChangesMax) {
		if err == nil {
			var r state.Result
			r, err = t.propose(ctx, state.Encode(&state.ChangeTiers{ID: w.View.Tiering().ID, At: w.View.Applied(),
				Changes: some}))
			applied += int(r.Count)
		}
	}

	return applied, cmp.Or(err, failed)
}

// newObjects returns the names of the objects that changes add.
func newObjects(changes []state.TierChange) (names []string) {
	for _, c := range changes {
		for _, link := range c.Objects {
			names = append(names, tier.Name(c.Partition, link.Table.TierObject))
		}
	}

	return names
}

func (o *Offloader) propose(ctx context.Context, cmd []byte) (r state.Result, _ error) {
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

// report notes how a step has ended, and logs when a job begins or ceases to fail.
func (o *Offloader) report(ctx context.Context, j job, err error) {
	if ctx.Err() != nil {
		return
	}

	o.mu.Lock()
	before := o.problems[j]
	o.problems[j] = err
	o.mu.Unlock()

	if err != nil && before == nil {
		o.Logger.Warn("tiering fails", "error", err)
	} else if err == nil && before != nil {
		o.Logger.Info("tiering goes on", "after", before)
	}
}

// Freeing reports whether a disk that is short of space may soon get some. It is false for a nil offloader.
func (o *Offloader) Freeing() bool {
	if o == nil || o.stuck.Load() {
		return false
	}
	from := o.freesFrom.Load()
	return from > 0 && o.View().Segment() >= from
}

// Describe adds what the leader knows to a status, and returns it. Both may be nil. Without a status it makes one if it
// has something to say: objects may wait for a sweep after the last tiered topic is gone.
func (o *Offloader) Describe(s *protocol.TierStatus) *protocol.TierStatus {
	if o == nil {
		return s
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	err := cmp.Or(o.problems[:]...)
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
