package offloader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	sweepPoll       = time.Second
	deletesPerCheck = 256     // how many objects are deleted between two checks of the ownership
	scrubBytes      = 1 << 30 // about this much is verified each day, in objects that are chosen at random

	adviseEveryMax = time.Minute
	adviceMax      = 100 // lines in the status
)

// errOpenLoss keeps a sweep from counting as done. Losses are only in memory, so a new leader must sweep again to learn
// of them.
var errOpenLoss = errors.New("some tiered records cannot be read from the bucket; see: waxwing cluster status")

// sweepLoop claims the objects of ancestors as soon as there is a fence, and sweeps after each GC snapshot, until ctx
// ends.
func (o *Offloader) sweepLoop(ctx context.Context) {
	var offers []state.FenceOffer // the fences that the last pass has seen
	var retryAt, adviseAt time.Time
	succeeded := false
	pause := sweepPoll

	for began := range tick.Every(ctx, sweepPoll) {
		view := o.View()
		tiering := view.Tiering()
		fences := view.Fencing()
		idle := tiering.ID == "" || fences.ReplacedBy != "" // there is no tier, or this cluster is fenced
		due := tiering.LastGCSnapshot().Index > tiering.Swept

		// A new fence needs a pass at once, even if no sweep is due, because only the claim stops the sweeps of an ancestor
		// that the fence does not reach.
		newFence := !slices.EqualFunc(fences.Offers, offers, sameFence)
		if idle || newFence {
			offers = fences.Offers
			retryAt = time.Time{}
			succeeded = false
			pause = sweepPoll
		}

		if newFence || !began.Before(adviseAt) {
			o.advise(ctx)
			adviseAt = began.Add(min(adviseEveryMax, o.gcSnapshotEvery()/4))
		}

		if idle {
			o.problems.Report(ctx, sweeping, nil)
		}
		if idle || succeeded && !due || time.Now().Before(retryAt) {
			continue
		}

		err := o.pass(ctx, due)
		succeeded = err == nil
		if succeeded {
			pause = sweepPoll
		} else {
			// A sweep lists the whole tier, so back off for four times as long as it took, but retry several times before the
			// next GC snapshot.
			pause = min(max(2*pause, 4*time.Since(began)), o.gcSnapshotEvery()/8)
			retryAt = time.Now().Add(pause)
		}

		// The status gets these two problems from tier.Losses and the guard, which know at once when they end.
		if errors.Is(err, errOpenLoss) || errors.Is(err, cloneguard.ErrStopped) {
			err = nil
		}
		o.problems.Report(ctx, sweeping, err)
	}
}

// pass finds out what this cluster owns, and then sweeps if that is due.
func (o *Offloader) pass(ctx context.Context, due bool) error {
	_, partitions := o.View().TierBytes()
	unused := partitions == 0 && len(o.View().Tiering().GCSnapshots) == 0
	own, err := o.ownership(ctx)
	if unused && errors.Is(err, tier.ErrNoMarker) { // the marker is about to be written, or replaced
		return nil
	}

	if err == nil {
		err = o.WriteAncestry(ctx)
	} else {
		own = o.presumedOwnership()
	}
	if !due {
		return err
	}

	// Even after an error the sweep runs, without deleting, because the locks of the objects must be extended.
	return cmp.Or(err, o.sweep(ctx, own, err))
}

func sameFence(a, b state.FenceOffer) bool { return a.Old == b.Old && a.New == b.New }

// sweep is one pass over all objects.
type sweep struct {
	*Offloader
	view       *state.View // taken before the listing, so the listing must have every object that it names
	own        ownership
	snapshot   *tierstate.GCSnapshot  // the newest one that is older than any restorable state; if nil, nothing is deleted
	atSnapshot []topicstate.Partition // the partitions in snapshot
	chance     float64                // the probability that an object is read and verified

	abandoned map[tierstate.TierObject]bool // objects of a copy of this cluster that has been gone for long enough
	metLoss   atomic.Bool
	stopped   atomic.Bool
}

// sweep checks that the objects of all readable records exist, and extends their locks. It deletes the other objects
// once no restore needs them. If stopped is not nil, it deletes nothing, and returns that error.
func (o *Offloader) sweep(ctx context.Context, own ownership, stopped error) (err error) {
	s := &sweep{Offloader: o, view: o.View(), own: own}
	bytes, partitions := s.view.TierBytes()

	// Sweeps that are more frequent than daily each read a smaller sample.
	s.chance = scrubBytes * float64(o.gcSnapshotEvery()) / float64(gcSnapshotEveryMax) / float64(bytes)
	done := &tierstate.ChangeGCSnapshots{ID: s.view.Tiering().ID, Swept: s.view.Tiering().LastGCSnapshot().Index}

	// Whatever keeps the sweep from deleting, it still checks and locks.
	if stopped == nil {
		stopped = s.inspect(ctx)
	}
	if stopped == nil {
		done.Forget, stopped = s.loadGCSnapshot(ctx)
	}

	var markerErr, listErr error
	if partitions > 0 {
		markerErr = s.extendLocks(ctx, tier.MarkerName(s.view.Tiering().ID))
	}

	err = forEachParallel(ctx, o.Uploads, s.listing(ctx, &listErr), func(objects partitionObjects) error {
		return s.partition(ctx, objects)
	})
	if err = cmp.Or(listErr, err, markerErr, stopped); err != nil {
		return err
	}
	if s.metLoss.Load() {
		return errOpenLoss
	}
	if s.stopped.Load() {
		return cloneguard.ErrStopped
	}

	// Only a complete sweep is recorded. After any other, sweepLoop tries again.
	_, err = o.propose(ctx, state.Encode(done))
	return err
}

// inspect reports to the guard all objects under this cluster's ID that this cluster has not written. It returns nil if
// the sweep may delete.
func (s *sweep) inspect(ctx context.Context) error {
	if err := s.InspectArchive(ctx); err != nil {
		return err
	}

	s.abandoned = map[tierstate.TierObject]bool{}
	for stored, err := range s.Log.Store.Bucket.List(ctx, tier.Prefix(s.view.ClusterID()), "") {
		if err != nil {
			return err
		}

		_, object, ok := tier.ParseName(stored.Name)
		if ok && s.isOwn(object) {
			continue
		}

		if err := s.Guard.Suspect(ctx, stored); err != nil {
			return err
		}
		if ok && s.Guard.IsAbandoned(stored) {
			s.abandoned[object] = true
		}
	}

	return s.Guard.MaySweep(ctx)
}

// isOwn reports whether this cluster, and not a copy of it, has written an object that lies under its ID.
func (s *sweep) isOwn(o tierstate.TierObject) bool {
	view := s.View() // not s.view, because offloading continues during the sweep
	return o.At <= view.Applied() && view.Writers().Explains(o.Writer, o.At)
}

// isTooNew reports whether an object must stay, even if neither the GC snapshot nor the state leads to it.
func (s *sweep) isTooNew(o tierstate.TierObject) bool {
	switch {
	case o.Cluster != s.view.ClusterID():
		return false // this cluster never adds an object of an ancestor to its state
	case s.isOwn(o):
		return o.At >= s.snapshot.Index // a state after the snapshot may need it
	}

	return !s.abandoned[o]
}

// loadGCSnapshot loads the newest GC snapshot that is older than every base, so that no restore can go back before it.
// The snapshot must also be older than Keep, because somebody else may have deleted bases. It returns the indexes of
// all snapshots that are this old, which the state can forget after the sweep.
func (s *sweep) loadGCSnapshot(ctx context.Context) (spent []uint64, _ error) {
	oldest, err := s.oldestBase(ctx, s.view.ClusterID())
	if err != nil {
		return nil, err
	}

	beforeMs := s.view.ExpiryMs(s.NowMs(), s.Keep)
	for _, snapshot := range slices.Backward(s.view.Tiering().GCSnapshots) {
		if snapshot.Index > oldest || snapshot.TimeMs > beforeMs {
			continue
		}

		spent = append(spent, snapshot.Index)
		if s.snapshot != nil {
			continue
		}

		// If a snapshot is damaged, use an older one. Its garbage then waits for the next snapshot.
		s.atSnapshot, err = s.Log.Store.ReadGCSnapshot(ctx, &snapshot)
		if err == nil {
			s.snapshot = &snapshot
		} else if !errors.Is(err, storage.ErrCorrupt) {
			return nil, err
		}
	}

	return spent, nil
}

// partitionObjects has the sizes of a partition's objects in the bucket.
type partitionObjects struct {
	id    topic.PartitionID
	sizes map[tierstate.TierObject]int64
}

// listing yields the objects of each partition, ordered by ID. After an error it sets *failed and ends.
//
// The objects of a partition may be in the folders of this cluster and of all its ancestors. Names sort by partition,
// so these listings are merged as they arrive, and are never in memory as a whole.
func (s *sweep) listing(ctx context.Context, failed *error) iter.Seq[partitionObjects] {
	return func(yield func(partitionObjects) bool) {
		// A partition with a tier is yielded even without objects, so that the check notices their loss.
		var tiered []topic.PartitionID
		for p := range s.view.Partitions() {
			if p.Tier != nil {
				tiered = append(tiered, p.ID)
			}
		}

		var folders []*folderCursor
		for _, cluster := range s.ancestorsAndSelf() {
			next, stop := iter.Pull2(s.Log.Store.Bucket.List(ctx, tier.Prefix(cluster), ""))
			defer stop()
			folders = append(folders, &folderCursor{next: next})
			*failed = cmp.Or(*failed, folders[len(folders)-1].advance())
		}

		for *failed == nil {
			// The next partition is the lowest ID in any of the sources.
			objects := partitionObjects{noPartition, map[tierstate.TierObject]int64{}}
			if len(tiered) > 0 {
				objects.id = tiered[0]
			}
			for _, f := range folders {
				objects.id = min(objects.id, f.id)
			}

			// Advance each source beyond that partition.
			if len(tiered) > 0 && tiered[0] == objects.id {
				tiered = tiered[1:]
			}
			for _, f := range folders {
				for f.id == objects.id && objects.id != noPartition {
					objects.sizes[f.object] = f.size
					*failed = cmp.Or(*failed, f.advance())
				}
			}

			if *failed != nil || objects.id == noPartition || !yield(objects) {
				return
			}
		}
	}
}

// noPartition sorts after every real partition.
const noPartition = topic.PartitionID(math.MaxUint64)

// folderCursor iterates over the objects that one cluster has written.
type folderCursor struct {
	next func() (bucket.Object, error, bool)

	id     topic.PartitionID // the partition of the current object; noPartition at the end
	object tierstate.TierObject
	size   int64
}

// advance moves to the next object, and skips names that do not belong to the tier.
func (f *folderCursor) advance() error {
	for {
		o, err, more := f.next()
		f.id = noPartition
		if err != nil || !more {
			return err
		}

		if id, object, ok := tier.ParseName(o.Name); ok {
			f.id = id
			f.object = object
			f.size = o.Size
			return nil
		}
	}
}

// partition checks the objects of one partition, and deletes its garbage. It deletes nothing while the partition has an
// open loss (a missing or damaged object whose records were not given up), because a missing object may have the only
// links to others, which would then look like garbage.
func (s *sweep) partition(ctx context.Context, objects partitionObjects) error {
	needed := map[tierstate.TierObject]bool{}

	// The GC snapshots are stored under partition 0.
	if objects.id == 0 {
		for _, snapshot := range s.view.Tiering().GCSnapshots {
			needed[snapshot.Location.TierObject] = true
		}
	}

	if p, _ := s.view.Partition(objects.id); p.Tier != nil {
		// check also adds the objects in use to needed, and extends their locks in the bucket.
		hasLoss, err := s.check(ctx, &p, objects, needed)
		if err != nil {
			return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
		}
		if hasLoss {
			s.metLoss.Store(true)
			return nil
		}
	}

	// Without a GC snapshot that is older than every restorable state, any object may still be needed.
	if s.snapshot == nil {
		return nil
	}

	// Reduce the listing to garbage. First take out the objects that are in use, too new, or not this cluster's to delete.
	maps.DeleteFunc(objects.sizes, func(o tierstate.TierObject, _ int64) bool {
		return needed[o] || s.isTooNew(o) || !slices.Contains(s.own.deletable, o.Cluster)
	})

	// Then take out the objects that were in use at the GC snapshot, because a restore may need them.
	i, wasTiered := slices.BinarySearchFunc(s.atSnapshot, objects.id,
		func(p topicstate.Partition, id topic.PartitionID) int {
			return cmp.Compare(p.ID, id)
		})
	if wasTiered && len(objects.sizes) > 0 {
		if err := s.Log.Store.Objects(ctx, &s.atSnapshot[i], needed); errors.Is(err, storage.ErrCorrupt) {
			// An unfinished sweep with a later snapshot may have deleted some of these. The next one handles the rest.
			return nil
		} else if err != nil {
			return err
		}
		maps.DeleteFunc(objects.sizes, func(o tierstate.TierObject, _ int64) bool { return needed[o] })
	}

	for some := range slices.Chunk(slices.Collect(maps.Keys(objects.sizes)), deletesPerCheck) {
		if err := s.delete(ctx, objects.id, some); err != nil {
			return err
		}
	}
	return nil
}

// check finds the objects that a partition needs. It compares them with the listing, extends their locks, and reads a
// few of them.
func (s *sweep) check(ctx context.Context, p *topicstate.Partition, objects partitionObjects,
	needed map[tierstate.TierObject]bool) (hasLoss bool, _ error) {
	task := s.Log.Scheduler().Task(nil)
	hasLoss, err := s.Log.Losses.Check(ctx, p, tier.CheckOptions{Sizes: objects.sizes, Listed: s.ancestorsAndSelf(),
		Needed: needed, Reads: s.sample, Done: func(topic.OffsetRange, uint64, bool) { task.Yield() }})

	// A missing object may hide others, whose locks must not run out while it is away.
	all := hasLoss || err != nil
	var names []string
	for o := range objects.sizes {
		if (all || needed[o]) && slices.Contains(s.own.claimed, o.Cluster) {
			names = append(names, tier.Name(p.ID, o))
		}
	}

	return hasLoss, cmp.Or(err, s.extendLocks(ctx, names...))
}

// extendLocks keeps objects locked for the bucket's default retention, counted from the next sweep. The locks end less
// than two days beyond that retention, which is the limit of the policy in docs/operations/backup.md.
func (s *sweep) extendLocks(ctx context.Context, names ...string) error {
	locker, ok := s.Log.Store.Bucket.(bucket.Locker)
	if !ok {
		return nil
	}

	return locker.ExtendLocks(ctx, names, gcSnapshotEveryMax)
}

// sample is the tier.CheckOptions.Reads that selects whole objects at random.
func (s *sweep) sample(object topic.OffsetRange) topic.OffsetRange {
	if rand.Float64() < s.chance {
		return object
	}

	return topic.OffsetRange{}
}

// delete deletes objects, if the cluster still owns them. Locked ones wait for a later sweep.
func (s *sweep) delete(ctx context.Context, id topic.PartitionID, objects []tierstate.TierObject) error {
	if s.Guard.Problem() != nil { // The guard goes on looking during a long sweep.
		s.stopped.Store(true)
		return nil // The other partitions still need their checks and locks.
	}

	own, err := s.ownership(ctx)
	for i := 0; i < len(objects) && err == nil; i++ {
		if !slices.Contains(own.deletable, objects[i].Cluster) {
			continue
		}
		name := tier.Name(id, objects[i])
		err = failpoint.Step("tier.delete", func() error { return s.Log.Store.Bucket.Delete(ctx, name) })
		if errors.Is(err, bucket.ErrLocked) {
			err = nil
		}
	}
	return err
}
