package offloader

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	gcSnapshotEveryMax = 24 * time.Hour

	// If the marker is missing and no record is tiered, the cluster forgets the tier after this many missed GC snapshots.
	// Until then the bucket may come back, and have its deleted records swept.
	missedSnapshotsMax = 7

	// One step erases in this many partitions for each of Options.Uploads. Then offloading gets its turn again.
	erasesPerUpload = 4
)

// gcSnapshotEvery returns the time between two GC snapshots. A sweep follows each one.
func (o *Offloader) gcSnapshotEvery() time.Duration { return min(gcSnapshotEveryMax, o.Keep/2) }

func (t *term) gcSnapshotDue() bool {
	s := t.View().Tiering()
	return s.ID != "" && t.NowMs()-s.LastGCSnapshot().TimeMs >= t.gcSnapshotEvery().Milliseconds()
}

// gcSnapshotStep takes the next step towards a GC snapshot, the record of the objects in use that tells later sweeps
// what a restore may need. First it replaces the objects that begin with deleted records, so that the snapshot does not
// keep these alive. Each call does that for a few partitions. The call that finishes the last of them commits the
// snapshot.
func (t *term) gcSnapshotStep(ctx context.Context) error {
	if t.erasing == nil {
		for p := range t.View().Partitions() {
			if p.Tier != nil {
				t.erasing = append(t.erasing, p.ID)
			}
		}
	}
	if _, partitions := t.View().TierBytes(); partitions == 0 {
		t.erasing = nil
	}

	// The marker is an object that identifies the tier's bucket. Without it, this may be another bucket.
	before := t.View().Tiering()
	err := t.Log.Store.CheckMarker(ctx, before.ID)
	longOverdue := t.NowMs()-before.LastGCSnapshot().TimeMs > missedSnapshotsMax*t.gcSnapshotEvery().Milliseconds()
	if errors.Is(err, tier.ErrNoMarker) && t.erasing == nil && longOverdue {
		// The old bucket has no readable records, so forgetting it loses nothing. An empty ID resets the tier.
		_, err = t.propose(ctx, state.Encode(&state.BeginTiering{}))
		return err
	}
	if err != nil {
		return err
	}

	if err := t.prepareBucket(ctx); err != nil {
		return err
	}

	some := t.erasing[:min(len(t.erasing), erasesPerUpload*t.Uploads)]
	_, err = t.change(ctx, some, func(w *tier.Writer, p *topicstate.Partition) (*tierstate.TierChange, error) {
		if p.Tier == nil {
			return nil, nil
		}
		return w.Erase(ctx, p, t.Log.Scheduler().Task(t.isBehind).Yield)
	})
	if errors.Is(err, storage.ErrCorrupt) { // trying again would not help, and would hold up all sweeps
		t.Logger.Error("deleted records stay in the bucket, because their object cannot be read; put it back from a copy "+
			"of the bucket, or see docs/operations/tiering.md", "error", err)
	} else if err != nil {
		return err
	}

	t.erasing = t.erasing[len(some):]
	if len(t.erasing) > 0 {
		return nil
	}

	t.erasing = nil
	return t.addGCSnapshot(ctx)
}

// addGCSnapshot uploads a GC snapshot and commits it.
func (t *term) addGCSnapshot(ctx context.Context) error {
	w := t.writer()
	snapshot, err := w.WriteGCSnapshot(ctx)
	if err != nil {
		return err
	}

	// The commit triggers a sweep, which must not check and lock the objects of a wrong bucket.
	if err := t.confirm(ctx, []string{tier.Name(0, snapshot.Location.TierObject)}); err != nil {
		return err
	}

	s := w.View.Tiering()
	_, err = t.propose(ctx, state.Encode(&tierstate.ChangeGCSnapshots{ID: s.ID, Add: snapshot,
		Forget: leastUseful(s.GCSnapshots)}))
	return err
}

// leastUseful returns the index of the GC snapshot to forget if the state has no room for another one, and otherwise
// nil. The garbage of a forgotten snapshot waits for the next one, so it picks the snapshot whose neighbours are
// closest.
func leastUseful(snapshots []tierstate.GCSnapshot) []uint64 {
	if len(snapshots) < tierstate.GCSnapshotsMax {
		return nil
	}

	gap := func(i int) int64 { return snapshots[i+1].TimeMs - snapshots[i-1].TimeMs }
	least := 1
	for i := 2; i < len(snapshots)-1; i++ {
		if gap(i) < gap(least) {
			least = i
		}
	}
	return []uint64{snapshots[least].Index}
}
