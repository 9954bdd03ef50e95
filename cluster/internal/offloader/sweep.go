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
	"time"

	"github.com/waxwing-mq/waxwing/internal/archive/bucket"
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
)

// sweepLoop claims the objects of ancestors as soon as there is a fence, and sweeps after each mark, until ctx ends.
func (o *Offloader) sweepLoop(ctx context.Context) {
	var offers []state.FenceOffer // of the last pass
	var retryAt time.Time
	succeeded, pause := false, sweepPoll
	for began := range tick.Every(ctx, sweepPoll) {
		view := o.View()
		s, fences := view.Tiering(), view.Fencing()
		idle, due := s.ID == "" || fences.ReplacedBy != "", s.LastMark().Index > s.Swept
		if idle || !slices.EqualFunc(fences.Offers, offers, sameFence) {
			offers, retryAt, succeeded, pause = fences.Offers, time.Time{}, false, sweepPoll
		}
		if idle {
			o.report(ctx, sweeping, nil)
		}
		if idle || succeeded && !due || time.Now().Before(retryAt) {
			continue
		}
		err := o.pass(ctx, due)
		if o.report(ctx, sweeping, err); err == nil {
			succeeded, pause = true, sweepPoll
		} else {
			pause = min(max(2*pause, 4*time.Since(began)), o.markEvery()/8)
			succeeded, retryAt = false, time.Now().Add(pause)
		}
	}
}

// pass finds out what this cluster owns, and then sweeps if that is due.
func (o *Offloader) pass(ctx context.Context, due bool) error {
	_, partitions := o.View().TierBytes()
	unused := partitions == 0 && len(o.View().Tiering().Marks) == 0
	own, err := o.ownership(ctx)
	if unused && errors.Is(err, tier.ErrNoMarker) { // it is about to be written, or replaced
		return nil
	} else if err == nil {
		o.mu.Lock()
		o.advice = own.advice
		o.mu.Unlock()
	}
	if due && len(own.claimed) > 0 {
		// The claimed objects need their checks and locks even after an error. own says which may be deleted.
		sweepErr := o.sweep(ctx, own)
		err = cmp.Or(err, sweepErr)
	}
	return err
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
}

// sweep checks that the objects of all readable records are there, extends their locks, and deletes the others once no
// restore needs them.
func (o *Offloader) sweep(ctx context.Context, own ownership) (err error) {
	s := &sweep{Offloader: o, view: o.View(), own: own}
	bytes, _ := s.view.TierBytes()
	s.chance = scrubBytes * float64(o.markEvery()) / float64(markEveryMax) / float64(bytes)
	done := &state.MarkTiers{ID: s.view.Tiering().ID, Swept: s.view.Tiering().LastMark().Index}
	if done.Forget, err = s.findMark(ctx); err != nil {
		return err
	}
	var listErr error
	err = each(ctx, o.Uploads, s.listing(ctx, &listErr), func(l listed) error { return s.partition(ctx, l) })
	if err = cmp.Or(listErr, err); err == nil {
		_, err = o.propose(ctx, state.Encode(done))
	}
	return err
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
		if spent = append(spent, m.Index); s.mark != nil {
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

// clusters returns this cluster and its ancestors.
func (s *sweep) clusters() []string {
	list := []string{s.view.ClusterID()}
	for _, a := range s.view.Ancestors() {
		list = append(list, a.Cluster)
	}
	slices.Sort(list)
	return slices.Compact(list)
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
		for _, cluster := range s.clusters() {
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
		if f.id = noPartition; err != nil || !more {
			return err
		}
		if id, object, ok := tier.ParseName(o.Name); ok {
			f.id, f.object, f.size = id, object, o.Size
			return nil
		}
	}
}

// partition sweeps the objects of one partition. If a list cannot be read or an object is missing, it deletes nothing.
func (s *sweep) partition(ctx context.Context, l listed) error {
	needed := map[state.TierObject]int64{}
	if l.id == 0 {
		for _, m := range s.view.Tiering().Marks {
			needed[m.Part.TierObject] = 0
		}
	}
	if p, _ := s.view.Partition(l.id); p.Tier != nil {
		if err := s.check(ctx, &p, l, needed); err != nil {
			return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
		}
	}
	if s.mark == nil {
		return nil
	}
	maps.DeleteFunc(l.sizes, func(o state.TierObject, _ int64) bool {
		_, isNeeded := needed[o]
		isNew := o.Cluster == s.view.ClusterID() && o.At >= s.mark.Index
		return isNeeded || isNew || !slices.Contains(s.own.clusters, o.Cluster)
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
		maps.DeleteFunc(l.sizes, func(o state.TierObject, _ int64) bool { return needed[o] > 0 })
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
func (s *sweep) check(ctx context.Context, p *state.Partition, l listed, needed map[state.TierObject]int64) error {
	store, clusters := s.Log.Store, s.clusters()
	failed := store.Objects(ctx, p, needed)
	var names []string
	for o, size := range needed {
		if l.sizes[o] < size && slices.Contains(clusters, o.Cluster) {
			failed = fmt.Errorf("%w: %s is missing or too short; put it back, or purge its records", storage.ErrCorrupt,
				tier.Name(p.ID, o))
		} else if slices.Contains(s.own.claimed, o.Cluster) {
			names = append(names, tier.Name(p.ID, o))
		}
	}
	if locker, ok := store.Bucket.(bucket.Locker); ok {
		names = append(names, tier.MarkerName(s.view.Tiering().ID))

		// One missing object must not let the locks of the others run out.
		lockErr := locker.ExtendLocks(ctx, names, 2*markEveryMax)
		failed = cmp.Or(failed, lockErr)
	}
	if failed != nil {
		return failed
	}
	return s.scrub(ctx, p)
}

// scrub reads a few objects of a partition, and those that were damaged the last time.
func (s *sweep) scrub(ctx context.Context, p *state.Partition) error {
	noted, _ := s.damaged.Load(p.ID)
	before, _ := noted.([]tier.Damage)
	task := s.Log.Scheduler().Task(nil)
	damage, err := s.Log.Store.Sample(ctx, p, func(object string) bool {
		return rand.Float64() < s.chance ||
			slices.ContainsFunc(before, func(d tier.Damage) bool { return d.Object == object })
	}, func(uint64) { task.Yield() })
	if len(damage) > 0 {
		s.damaged.Store(p.ID, damage)
	} else if err == nil {
		s.damaged.Delete(p.ID)
	}
	return err
}

// delete deletes objects, if the cluster still owns them. Locked ones wait for a later sweep.
func (s *sweep) delete(ctx context.Context, id topic.PartitionID, objects []state.TierObject) error {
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
