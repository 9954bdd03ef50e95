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

	"github.com/waxwing-mq/waxwing/cluster/internal/doubt"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	sweepPoll  = time.Second
	deleteEach = 256     // objects between two checks of the ownership
	scrubBytes = 1 << 30 // about so much is read in each sweep, in objects that are chosen at random

	adviseEveryMax = time.Minute
	adviceMax      = 100 // lines in the status
)

// errOpenLoss has a sweep repeated, so that a new leader learns of the loss, too.
var errOpenLoss = errors.New("a partition has an open loss")

// sweepLoop claims the objects of ancestors as soon as there is a fence, and sweeps after each mark, until ctx ends.
func (o *Offloader) sweepLoop(ctx context.Context) {
	var offers []state.FenceOffer // of the last pass
	var retryAt, adviseAt time.Time
	succeeded := false
	pause := sweepPoll

	for began := range tick.Every(ctx, sweepPoll) {
		view := o.View()
		s := view.Tiering()
		fences := view.Fencing()
		idle, due := s.ID == "" || fences.ReplacedBy != "", s.LastMark().Index > s.Swept
		newFence := !slices.EqualFunc(fences.Offers, offers, sameFence)
		if idle || newFence {
			offers = fences.Offers
			retryAt = time.Time{}
			succeeded = false
			pause = sweepPoll
		}

		if newFence || !began.Before(adviseAt) {
			o.advise(ctx)
			adviseAt = began.Add(min(adviseEveryMax, o.markEvery()/4))
		}
		if idle {
			o.report(ctx, sweeping, nil)
		}
		if idle || succeeded && !due || time.Now().Before(retryAt) {
			continue
		}

		err := o.pass(ctx, due)
		succeeded = err == nil
		if succeeded {
			pause = sweepPoll
		} else {
			pause = min(max(2*pause, 4*time.Since(began)), o.markEvery()/8)
			retryAt = time.Now().Add(pause)
		}

		// The status learns of these two elsewhere, and at once when they end.
		if errors.Is(err, errOpenLoss) || errors.Is(err, doubt.ErrStopped) {
			err = nil
		}
		o.report(ctx, sweeping, err)
	}
}

// pass finds out what this cluster owns, and then sweeps if that is due.
func (o *Offloader) pass(ctx context.Context, due bool) error {
	_, partitions := o.View().TierBytes()
	unused := partitions == 0 && len(o.View().Tiering().Marks) == 0
	own, err := o.ownership(ctx)
	if unused && errors.Is(err, tier.ErrNoMarker) { // it is about to be written, or replaced
		return nil
	}

	if err == nil {
		err = o.WriteLineage(ctx)
	} else {
		own = o.presumedOwnership()
	}
	if !due {
		return err
	}

	return cmp.Or(err, o.sweep(ctx, own, err))
}

func sameFence(a, b state.FenceOffer) bool { return a.Old == b.Old && a.New == b.New }

// sweep is one pass over all objects.
type sweep struct {
	*Offloader
	view   *state.View // from before the listing, so the bucket has all that it names
	own    ownership
	mark   *state.TierMark   // the newest one that no restore goes behind; nil = nothing is deleted
	marked []state.Partition // at mark
	chance float64           // that an object is read

	abandoned map[state.TierObject]bool // objects of a copy of this cluster that is gone for long enough
	metLoss   atomic.Bool
	metDoubt  atomic.Bool
}

// sweep checks that the objects of all readable records are there, extends their locks, and deletes the others once no
// restore needs them. With a reason in stopped it deletes nothing, and does not count as done.
func (o *Offloader) sweep(ctx context.Context, own ownership, stopped error) (err error) {
	s := &sweep{Offloader: o, view: o.View(), own: own}
	bytes, _ := s.view.TierBytes()
	s.chance = scrubBytes * float64(o.markEvery()) / float64(markEveryMax) / float64(bytes)
	done := &state.MarkTiers{ID: s.view.Tiering().ID, Swept: s.view.Tiering().LastMark().Index}

	// Whatever keeps the sweep from deleting, it still checks and locks.
	if stopped == nil {
		stopped = s.inspect(ctx)
	}
	if stopped == nil {
		done.Forget, stopped = s.findMark(ctx)
	}

	var listErr error
	err = each(ctx, o.Uploads, s.listing(ctx, &listErr), func(l listed) error { return s.partition(ctx, l) })
	if err = cmp.Or(listErr, err, stopped); err != nil {
		return err
	}
	if s.metLoss.Load() {
		return errOpenLoss
	}

	if s.metDoubt.Load() {
		return doubt.ErrStopped
	}

	_, err = o.propose(ctx, state.Encode(done))
	return err
}

// inspect tells the guard of all objects under this cluster's ID that its history does not explain. It returns nil if
// the sweep may delete.
func (s *sweep) inspect(ctx context.Context) error {
	if err := s.InspectArchive(ctx); err != nil {
		return err
	}

	s.abandoned = map[state.TierObject]bool{}
	for stored, err := range s.Log.Store.Bucket.List(ctx, tier.Prefix(s.view.ClusterID()), "") {
		if err != nil {
			return err
		}

		_, object, ok := tier.ParseName(stored.Name)
		if ok && s.explains(object) {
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

// explains reports whether this cluster has written an object that lies under its ID.
func (s *sweep) explains(o state.TierObject) bool {
	view := s.View() // Offloads go on during the sweep.
	return o.At <= view.Applied() && view.Writers().Explains(o.Writer, o.At)
}

// isTooNew reports whether an object must stay, even if neither the mark nor the state leads to it.
func (s *sweep) isTooNew(o state.TierObject) bool {
	switch {
	case o.Cluster != s.view.ClusterID():
		return false
	case s.explains(o):
		return o.At >= s.mark.Index
	}

	return !s.abandoned[o]
}

// findMark reads the newest mark that is older than Keep and than every base, and returns it with all before it. The
// age counts as well, because somebody else may have deleted bases.
func (s *sweep) findMark(ctx context.Context) (spent []uint64, _ error) {
	oldest, err := s.oldestBase(ctx, s.view.ClusterID())
	if err != nil {
		return nil, err
	}

	beforeMs := s.view.ExpiryMs(s.NowMs(), s.Keep)
	for _, m := range slices.Backward(s.view.Tiering().Marks) {
		if m.Index > oldest || m.TimeMs > beforeMs {
			continue
		}

		spent = append(spent, m.Index)
		if s.mark != nil {
			continue
		}

		if s.marked, err = s.Log.Store.ReadMark(ctx, &m); err == nil {
			s.mark = &m
		} else if !errors.Is(err, storage.ErrCorrupt) { // else its objects wait for the next mark
			return nil, err
		}
	}

	return spent, nil
}

// listed has the sizes of a partition's objects in the bucket.
type listed struct {
	id    topic.PartitionID
	sizes map[state.TierObject]int64
}

// listing yields each partition that has a tier or an object, by ID. It ends early after it has set *failed.
func (s *sweep) listing(ctx context.Context, failed *error) iter.Seq[listed] {
	return func(yield func(listed) bool) {
		var tiered []topic.PartitionID
		for p := range s.view.Partitions() {
			if p.Tier != nil {
				tiered = append(tiered, p.ID)
			}
		}

		var folders []*folder
		for _, cluster := range s.line() {
			next, stop := iter.Pull2(s.Log.Store.Bucket.List(ctx, tier.Prefix(cluster), ""))
			defer stop()
			folders = append(folders, &folder{next: next})
			*failed = cmp.Or(*failed, folders[len(folders)-1].advance())
		}

		for *failed == nil {
			l := listed{noPartition, map[state.TierObject]int64{}}
			if len(tiered) > 0 {
				l.id = tiered[0]
			}

			for _, f := range folders {
				l.id = min(l.id, f.id)
			}

			if len(tiered) > 0 && tiered[0] == l.id {
				tiered = tiered[1:]
			}

			for _, f := range folders {
				for f.id == l.id && l.id != noPartition {
					l.sizes[f.object] = f.size
					*failed = cmp.Or(*failed, f.advance())
				}
			}

			if *failed != nil || l.id == noPartition || !yield(l) {
				return
			}
		}
	}
}

const noPartition = topic.PartitionID(math.MaxUint64)

// folder is the listing of the objects that one cluster has written.
type folder struct {
	next func() (bucket.Object, error, bool)

	id     topic.PartitionID // of the current object; noPartition at the end
	object state.TierObject
	size   int64
}

func (f *folder) advance() error {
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

// partition sweeps the objects of one partition. While that has an open loss, it deletes nothing.
func (s *sweep) partition(ctx context.Context, l listed) error {
	needed := map[state.TierObject]bool{}
	if l.id == 0 {
		for _, m := range s.view.Tiering().Marks {
			needed[m.Part.TierObject] = true
		}
	}

	if p, _ := s.view.Partition(l.id); p.Tier != nil {
		hasLoss, err := s.check(ctx, &p, l, needed)
		if err != nil {
			return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
		}
		if hasLoss {
			s.metLoss.Store(true)
			return nil
		}
	}

	if s.mark == nil {
		return nil
	}

	maps.DeleteFunc(l.sizes, func(o state.TierObject, _ int64) bool {
		return needed[o] || s.isTooNew(o) || !slices.Contains(s.own.clusters, o.Cluster)
	})
	i, wasTiered := slices.BinarySearchFunc(s.marked, l.id, func(p state.Partition, id topic.PartitionID) int {
		return cmp.Compare(p.ID, id)
	})
	if wasTiered && len(l.sizes) > 0 {
		if err := s.Log.Store.Objects(ctx, &s.marked[i], needed); errors.Is(err, storage.ErrCorrupt) {
			return nil // a sweep that did not end has used a later mark; so will the next one
		} else if err != nil {
			return err
		}
		maps.DeleteFunc(l.sizes, func(o state.TierObject, _ int64) bool { return needed[o] })
	}

	for some := range slices.Chunk(slices.Collect(maps.Keys(l.sizes)), deleteEach) {
		if err := s.delete(ctx, l.id, some); err != nil {
			return err
		}
	}
	return nil
}

// check finds the objects that a partition needs. It compares them with the listing, extends their locks, and reads a
// few of them.
func (s *sweep) check(ctx context.Context, p *state.Partition, l listed,
	needed map[state.TierObject]bool) (hasLoss bool, _ error) {
	task := s.Log.Scheduler().Task(nil)
	hasLoss, err := s.Log.Losses.Check(ctx, p, tier.CheckOptions{Sizes: l.sizes, Listed: s.line(), Needed: needed,
		Reads: s.sample, Done: func(state.OffsetRange, uint64, bool) { task.Yield() }})

	locker, ok := s.Log.Store.Bucket.(bucket.Locker)
	if !ok {
		return hasLoss, err
	}

	// A missing object may hide others, whose locks must not run out while it is away.
	all := hasLoss || err != nil
	names := []string{tier.MarkerName(s.view.Tiering().ID)}
	for o := range l.sizes {
		if (all || needed[o]) && slices.Contains(s.own.claimed, o.Cluster) {
			names = append(names, tier.Name(p.ID, o))
		}
	}

	return hasLoss, cmp.Or(err, locker.ExtendLocks(ctx, names, 2*markEveryMax))
}

// sample is the tier.CheckOptions.Reads that selects whole objects at random.
func (s *sweep) sample(object state.OffsetRange) state.OffsetRange {
	if rand.Float64() < s.chance {
		return object
	}

	return state.OffsetRange{}
}

// delete deletes objects, if the cluster still owns them. Locked ones wait for a later sweep.
func (s *sweep) delete(ctx context.Context, id topic.PartitionID, objects []state.TierObject) error {
	if s.Guard.Problem() != nil { // The guard goes on looking during a long sweep.
		s.metDoubt.Store(true)
		return nil // The other partitions still need their checks and locks.
	}

	own, err := s.ownership(ctx)
	for i := 0; i < len(objects) && err == nil; i++ {
		if !slices.Contains(own.clusters, objects[i].Cluster) {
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
