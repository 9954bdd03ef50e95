package tier

import (
	"context"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// The methods of this file take a partition that has a tier.

// headOf returns the entry that leads to all others.
func headOf(p *state.Partition) entry {
	t := p.Tier
	return entry{level: levelFormer, base: p.Low, next: t.End, bytes: t.Bytes, lastMs: t.LastMs, maxMs: t.MaxMs,
		part: t.Head}
}

// find returns the first entry of a level that ends after an offset and matches, and those that follow it in its
// list. It returns none if there is none. match must hold for a list if it holds for one of its entries.
func (s *Store) find(ctx context.Context, p *state.Partition, in []entry, level uint8, from topic.Offset,
	match func(*entry) bool) ([]entry, error) {
	for i := range in {
		e := &in[i]
		if e.next <= from || match != nil && !match(e) {
			continue
		} else if e.level == level {
			return in[i:], nil
		}
		below, err := s.list(ctx, p, e.part)
		if err == nil {
			below, err = s.find(ctx, p, below, level, from, match)
		}
		if err != nil || len(below) > 0 {
			return below, err
		}
	}
	return nil, nil
}

// findOffset is find for the entry that has an offset.
func (s *Store) findOffset(ctx context.Context, p *state.Partition, in entry, level uint8,
	at topic.Offset) ([]entry, error) {
	found, err := s.find(ctx, p, []entry{in}, level, at, nil)
	if err == nil && (len(found) == 0 || found[0].base > at) {
		err = fmt.Errorf("%w: no list of partition %d has offset %d", storage.ErrCorrupt, p.ID, at)
	}
	return found, err
}

// findBlock returns the first offset from one on whose block matches, or the end of the tier.
func (s *Store) findBlock(ctx context.Context, p *state.Partition, from topic.Offset,
	match func(*entry) bool) (topic.Offset, error) {
	found, err := s.find(ctx, p, []entry{headOf(p)}, levelBlock, from, match)
	if len(found) == 0 {
		return p.Tier.End, err
	}
	return max(from, found[0].base), nil
}

// Keep returns the highest offset, but at least p.Low, from which the tier has keep bytes or more, and these bytes.
// It counts whole blocks.
func (s *Store) Keep(ctx context.Context, p *state.Partition, keep uint64) (from topic.Offset, bytes uint64,
	err error) {
	from, in := p.Tier.End, []entry{headOf(p)}
	for descends := true; descends && err == nil; {
		descends = false
		for _, e := range slices.Backward(in) {
			if e.next <= p.Low || bytes >= keep {
				break
			}
			if descends = e.level > levelBlock && (e.base <= p.Low || e.bytes > keep-bytes); descends {
				in, err = s.list(ctx, p, e.part)
				break
			}
			from, bytes = max(e.base, p.Low), bytes+e.bytes
		}
	}
	return from, bytes, err
}

// walk visits the entries of all tables and lists with readable records, in order, and a list before its entries.
func (s *Store) walk(ctx context.Context, p *state.Partition, e entry, visit func(*entry) error) error {
	if e.next <= p.Low {
		return nil
	} else if err := visit(&e); err != nil || e.level == levelTable {
		return err
	}
	below, err := s.list(ctx, p, e.part)
	for i := 0; i < len(below) && err == nil; i++ {
		err = s.walk(ctx, p, below[i], visit)
	}
	return err
}

// Objects adds the objects that the readable records of a partition need, each with the least size that it must have.
func (s *Store) Objects(ctx context.Context, p *state.Partition, sizes map[state.TierObject]int64) error {
	return s.walk(ctx, p, headOf(p), func(e *entry) error {
		sizes[e.part.TierObject] = max(sizes[e.part.TierObject], e.part.Pos+e.part.Size+trailerBytes)
		return nil
	})
}
