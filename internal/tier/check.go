package tier

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const checksMax = 16 // goroutines of Check

// Damage is a range of records that cannot be read because of one object.
type Damage struct {
	Partition  topic.PartitionID
	From, Next topic.Offset
	Object     string
	Problem    string
}

// Check finds all damage in the tier of the store's state, in no order. It reads the lists, and compares the sizes of
// all other objects. With contents it reads those, too. It tells progress, in one call at a time, how many bytes of
// batches are done. An error means that the bucket has failed, or ctx has ended.
func (s *Store) Check(ctx context.Context, contents bool, progress func(done uint64)) ([]Damage, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c := &checker{Store: s, contents: contents, progress: progress, fail: cancel, slots: make(chan struct{}, checksMax)}
	for p := range s.view().Partitions() {
		if p.Tier != nil && ctx.Err() == nil {
			own := *p
			c.do(func() error { return c.entry(ctx, &own, headOf(&own), map[string]map[string]int64{}) })
		}
	}
	c.running.Wait()
	return c.damage, context.Cause(ctx)
}

// Sample is Check with contents, for those data objects of one partition whose names wanted selects. It uses only the
// caller's goroutine. With damage it also returns an error, which wraps storage.ErrCorrupt.
func (s *Store) Sample(ctx context.Context, p *state.Partition, wanted func(object string) bool,
	progress func(done uint64)) ([]Damage, error) {
	c := &checker{Store: s, progress: progress}
	err := s.walk(ctx, p, headOf(p), func(e *entry) error {
		if e.level != levelTable || !wanted(Name(p.ID, e.part.TierObject)) {
			return nil
		}
		return c.data(ctx, p, *e)
	})
	if len(c.damage) > 0 {
		err = fmt.Errorf("%w: %s %s", storage.ErrCorrupt, c.damage[0].Object, c.damage[0].Problem)
	}
	return c.damage, err
}

type checker struct {
	*Store
	contents bool
	fail     context.CancelCauseFunc
	slots    chan struct{} // has an element for each goroutine
	running  sync.WaitGroup

	mu       sync.Mutex
	progress func(uint64) // Guarded by mu.
	done     uint64       // Guarded by mu.
	damage   []Damage     // Guarded by mu.
}

// do runs work in a goroutine if one is free. Otherwise the caller does it, so work may call do.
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

// entry checks a table or list, with all that it leads to. listed has the sizes of objects, by folder and name.
func (c *checker) entry(ctx context.Context, p *state.Partition, e entry, listed map[string]map[string]int64) error {
	if e.next <= p.Low || ctx.Err() != nil {
		return nil
	}
	name := Name(p.ID, e.part.TierObject)
	dir, _ := path.Split(name)
	if listed[dir] == nil {
		listed[dir] = map[string]int64{}
		for o, err := range c.Bucket.List(ctx, dir, "") {
			if err != nil {
				return err
			}
			listed[dir][o.Name] = o.Size
		}
	}
	switch size, exists := listed[dir][name]; {
	case !exists:
		c.note(p, e, "is missing")
	case size < e.part.Pos+e.part.Size+trailerBytes:
		c.note(p, e, "is too short")
	case e.level == levelTable && c.contents:
		c.do(func() error { return c.data(ctx, p, e) })
	case e.level == levelTable:
		c.note(p, e, "")
	default:
		below, err := c.below(ctx, p, e)
		for i := 0; i < len(below) && err == nil; i++ {
			err = c.entry(ctx, p, below[i], listed)
		}
		return err
	}
	return nil
}

// below returns the entries of a table or list, or none if that is damaged.
func (c *checker) below(ctx context.Context, p *state.Partition, e entry) ([]entry, error) {
	list, err := c.list(ctx, p, e.part)
	if errors.Is(err, storage.ErrCorrupt) {
		c.note(p, e, "is damaged")
		return nil, nil
	}
	return list, err
}

// data reads the blocks of a table. It goes on after a damaged one, and after a download that has broken off.
func (c *checker) data(ctx context.Context, p *state.Partition, table entry) error {
	blocks, err := c.below(ctx, p, table)
	blocks = slices.DeleteFunc(slices.Clone(blocks), func(e entry) bool { return e.next <= p.Low })
	for len(blocks) > 0 && err == nil {
		before := len(blocks)
		for _, failed := range c.parts(ctx, p.ID, &p.Tier.Key, blocks, nil) {
			switch {
			case failed == nil:
				c.note(p, blocks[0], "")
			case errors.Is(failed, storage.ErrCorrupt):
				c.note(p, blocks[0], "is damaged")
			case len(blocks) == before:
				return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, failed)
			default:
				continue // the download has ended
			}
			blocks = blocks[1:]
		}
	}
	return err
}

// note counts an entry as done, with its problem if it has one.
func (c *checker) note(p *state.Partition, e entry, problem string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if problem != "" {
		c.damage = append(c.damage, Damage{p.ID, max(e.base, p.Low), e.next, Name(p.ID, e.part.TierObject), problem})
	}
	c.done += e.bytes
	c.progress(c.done)
}
