package tier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const checksMax = 16 // goroutines of Check

// CheckOptions say how a partition is checked. With the zero value, a check follows the links and compares the sizes of
// all objects.
type CheckOptions struct {
	// Reads gets the offsets of each object, and returns those whose blocks are also downloaded and verified.
	Reads func(object topic.OffsetRange) topic.OffsetRange

	// Done is called for each block that was read, and once for each object that was not. Calls are never concurrent.
	Done func(offsets topic.OffsetRange, bytes uint64, intact bool)

	Sizes  map[tierstate.TierObject]int64 // known sizes, from a listing that is newer than the partition's state
	Listed []string                       // the clusters whose folders Sizes covers; the check lists the others
	Needed map[tierstate.TierObject]bool  // if not nil, the check adds the objects that it finds, as Store.Objects does

	within *topic.OffsetRange // only objects with some of these offsets are checked; nil = all
}

// ReadAll is the CheckOptions.Reads that selects every block.
func ReadAll(object topic.OffsetRange) topic.OffsetRange { return object }

// Check finds all damage in the tier of the store's state, in no order. If contents is set, it also reads all objects.
// It calls progress, never concurrently, with the bytes of batches checked so far. An error means that the bucket has
// failed, or ctx has ended.
func (s *Store) Check(ctx context.Context, contents bool, progress func(done uint64)) ([]Damage, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	c := &checker{store: s, fail: cancel, slots: make(chan struct{}, checksMax)}
	if contents {
		c.Reads = ReadAll
	}

	var done uint64
	c.Done = func(_ topic.OffsetRange, bytes uint64, _ bool) {
		done += bytes
		progress(done)
	}

	for p := range s.view().Partitions() {
		if p.Tier != nil && ctx.Err() == nil {
			own := *p
			c.do(func() error { return c.partition(ctx, &own) })
		}
	}

	c.running.Wait()
	return c.damage, context.Cause(ctx)
}

// CheckPartition is Check for one partition that has a tier. It uses only the caller's goroutine, and returns the
// damage in order.
func (s *Store) CheckPartition(ctx context.Context, p *topicstate.Partition, o CheckOptions) ([]Damage, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	c := &checker{store: s, CheckOptions: o, fail: cancel}
	c.do(func() error { return c.partition(ctx, p) })

	return c.damage, context.Cause(ctx)
}

// ErrNotLost means that a range of records cannot be given up; see ConfirmLoss.
var ErrNotLost = errors.New("these are not exactly the offsets of lost records ('waxwing cluster status' lists those)")

// ConfirmLoss checks a range of a partition's tier before it is given up. No record in it may be readable, and it must
// include each lost object or block that it touches completely. Otherwise the error wraps ErrNotLost. Any other error
// comes from the bucket.
func (s *Store) ConfirmLoss(ctx context.Context, p *topicstate.Partition, lost topic.OffsetRange) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// A mistyped range may have terabytes, so the first readable block ends the check.
	stopIfIntact := func(offsets topic.OffsetRange, _ uint64, intact bool) {
		if intact {
			readable := offsets.Overlap(lost)
			cancel(fmt.Errorf("%w: the offsets %d-%d can be read", ErrNotLost, readable.From, readable.End-1))
		}
	}

	damage, err := s.CheckPartition(ctx, p, CheckOptions{Reads: lost.Overlap, Done: stopIfIntact, within: &lost})
	if err != nil {
		return err
	}

	for _, d := range damage {
		if d.Overlap(lost) != d.OffsetRange {
			return fmt.Errorf("%w: %v", ErrNotLost, &d)
		}
	}

	return nil
}

// checker is one run of a check.
type checker struct {
	CheckOptions
	store   *Store
	fail    context.CancelCauseFunc
	slots   chan struct{} // a semaphore for its goroutines; if it is nil, the caller does all work
	running sync.WaitGroup

	mu     sync.Mutex
	damage []Damage // Guarded by mu, as are the calls of Done.
}

// do runs work in a new goroutine if a slot is free, and otherwise in the caller's. It never waits for a slot, so work
// may call do without a deadlock.
func (c *checker) do(work func() error) {
	run := func() {
		if err := work(); err != nil {
			c.fail(err)
		}
	}

	select {
	case c.slots <- struct{}{}:
		c.running.Go(func() { run(); <-c.slots })
	default:
		run()
	}
}

// partition follows the links of a partition, and checks each object.
func (c *checker) partition(ctx context.Context, p *topicstate.Partition) error {
	within := topic.OffsetRange{End: math.MaxInt64}
	if c.within != nil {
		within = *c.within
	}
	reaches := func(l *tierstate.TierLink) bool { return l.Next > within.From }

	stored := &listing{bucket: c.store.Bucket, sizes: map[tierstate.TierObject]int64{}, clusters: slices.Clip(c.Listed)}
	maps.Copy(stored.sizes, c.Sizes)

	for link, err := range c.store.uncachedIndex(p).objects(ctx, p.Low, reaches) {
		if err != nil || link.Base >= within.End || ctx.Err() != nil {
			return err
		}

		// An object that was given up is still needed, in case its table leads to others.
		if c.Needed != nil {
			c.Needed[link.Table.TierObject] = true
		}

		if err := c.object(ctx, p, link, stored); err != nil {
			return err
		}
	}

	return nil
}

// object checks that an object exists and is long enough, and reads the blocks that CheckOptions.Reads selects.
func (c *checker) object(ctx context.Context, p *topicstate.Partition, link *tierstate.TierLink,
	stored *listing) error {
	whole := entryOf(link)
	if !isWanted(p, whole) {
		return nil
	}
	if isUnreachable(link) {
		return c.note(p, whole, errUnreachable)
	}

	var reads topic.OffsetRange
	if c.Reads != nil {
		reads = c.Reads(topic.OffsetRange{From: max(link.Base, p.Low), End: link.Next})
	}

	err := stored.check(ctx, p, &link.Table)
	if err != nil || reads.IsEmpty() {
		return c.note(p, whole, err)
	}

	c.do(func() error { return c.blocks(ctx, p, link, reads) })
	return nil
}

// blocks reads the blocks of an object that overlap a range. It continues after a damaged block, and after a download
// that broke off.
func (c *checker) blocks(ctx context.Context, p *topicstate.Partition, link *tierstate.TierLink,
	reads topic.OffsetRange) error {
	blocks, err := c.store.uncachedIndex(p).blocks(ctx, link, reads.From)
	if err != nil {
		return c.note(p, entryOf(link), err)
	}
	blocks = slices.DeleteFunc(blocks, func(e entry) bool { return e.base >= reads.End })

	// A download ends at its first error, so each iteration starts another one for the remaining blocks. The check fails
	// only if a download makes no progress at all.
	for len(blocks) > 0 {
		before := len(blocks)

		for _, failed := range c.store.contents(ctx, p, blocks) {
			err := c.note(p, &blocks[0], failed)
			if err == nil {
				blocks = blocks[1:]
			} else if len(blocks) == before {
				return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
			}
		}
	}

	return nil
}

// note counts a block or an object as done, with the error of its check. It returns the error unless that is damage.
func (c *checker) note(p *topicstate.Partition, e *entry, err error) error {
	damage, isDamage := errors.AsType[*Damage](asDamage(p, e, err))
	if err != nil && !isDamage {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if isDamage {
		c.damage = append(c.damage, damage.unresolved(p)...)
	}
	if c.Done != nil && isWanted(p, e) {
		c.Done(e.offsets(), e.bytes, !isDamage)
	}

	return nil
}

// listing has the sizes of a partition's objects. It lists the folder of each cluster on first use.
type listing struct {
	bucket   bucket.Bucket
	sizes    map[tierstate.TierObject]int64
	clusters []string
}

// check returns an error that wraps storage.ErrCorrupt if the object of a part is missing or too short.
func (l *listing) check(ctx context.Context, p *topicstate.Partition, part *tierstate.ObjectRange) error {
	if !slices.Contains(l.clusters, part.Cluster) {
		for o, err := range l.bucket.List(ctx, PartitionPrefix(part.Cluster, p.ID), "") {
			if err != nil {
				return err
			}
			if _, object, ok := ParseName(o.Name); ok {
				l.sizes[object] = o.Size
			}
		}
		l.clusters = append(l.clusters, part.Cluster)
	}

	size, exists := l.sizes[part.TierObject]
	switch {
	case !exists:
		return fmt.Errorf("%w: %w", storage.ErrCorrupt, bucket.ErrNotFound)
	case size < part.Pos+part.Size:
		return errTooShort
	}

	return nil
}
