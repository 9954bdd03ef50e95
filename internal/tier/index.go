package tier

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// index finds the objects and blocks of a partition that has a tier, by following its links.
type index struct {
	p    *state.Partition
	read func(context.Context, *state.Partition, state.TierPart) (*table, error)
}

func (s *Store) index(p *state.Partition) index { return index{p, s.cachedTable} }

// uncachedIndex is for checks: a cached table would hide that its object is gone.
func (s *Store) uncachedIndex(p *state.Partition) index { return index{p, s.readTable} }

// errUnreachable is the error of records to which only missing or damaged objects have links.
var errUnreachable = fmt.Errorf("%w: no intact object has a link to these records", storage.ErrCorrupt)

// isUnreachable reports whether a link only stands in for objects that cannot be found.
func isUnreachable(l *state.TierLink) bool { return l.Table.Size == 0 }

func everyLink(*state.TierLink) bool { return true }

// objects yields the links to the objects that end after an offset and match, in order. If an object matches, the next
// link after it must match as well, however far away that is.
//
// Objects that cannot be found come as one link; see isUnreachable. An error means that the bucket has failed.
func (i index) objects(ctx context.Context, from topic.Offset,
	match func(*state.TierLink) bool) iter.Seq2[*state.TierLink, error] {
	return func(yield func(*state.TierLink, error) bool) {
		w := linkWalk{index: i, at: from, ahead: i.p.Tier.Links, intact: map[uint32]bool{}}

		for len(w.ahead) > 0 {
			link := &w.ahead[0]
			wanted := link.Next > w.at && match(link)

			if wanted && link.Base > w.at {
				if err := w.fillHole(ctx); err != nil {
					yield(nil, err)
					return
				}
				continue
			}

			if wanted {
				found, err := i.orReplaced(ctx, link)
				if !yield(found, err) || err != nil {
					return
				}
			}
			w.pass(link)
		}
	}
}

// orReplaced returns the link, or that of its object's original if only the original is there.
func (i index) orReplaced(ctx context.Context, link *state.TierLink) (*state.TierLink, error) {
	replaced := i.p.Tier.Replaced
	if len(replaced) == 0 || replaced[0].Next != link.Next {
		return link, nil
	}

	for _, candidate := range []*state.TierLink{link, &replaced[0]} {
		if _, err := i.read(ctx, i.p, candidate.Table); !errors.Is(err, storage.ErrCorrupt) {
			return candidate, err
		}
	}

	return link, nil
}

// linkWalk is a way through the objects of a partition, from older to newer ones.
type linkWalk struct {
	index
	at          topic.Offset     // all records before it are passed
	passedBytes uint64           // TotalBytes of the last link that was passed
	ahead       []state.TierLink // the known links that are not passed; never changed in place
	intact      map[uint32]bool  // by Number, for the objects ahead whose tables were read
}

func (w *linkWalk) pass(link *state.TierLink) {
	w.at = max(w.at, link.Next)
	w.passedBytes = max(w.passedBytes, link.TotalBytes)
	w.ahead = w.ahead[1:]
	delete(w.intact, link.Number)
}

// fillHole learns of objects before the first known one, from the nearest object that is intact. Links only get fewer
// with age, so no later object knows more than that one.
func (w *linkWalk) fillHole(ctx context.Context) error {
	for i := range w.ahead {
		guide := &w.ahead[i]
		intact, wasRead := w.intact[guide.Number]
		if intact {
			break
		} else if wasRead {
			continue
		}

		t, err := w.read(ctx, w.p, guide.Table)
		w.intact[guide.Number] = err == nil
		if errors.Is(err, storage.ErrCorrupt) {
			continue
		} else if err != nil {
			return err
		}

		w.ahead = slices.Concat(t.links, w.ahead[i:])
		return nil
	}

	w.ahead = slices.Concat([]state.TierLink{w.unreachable()}, w.ahead)
	return nil
}

// unreachable returns a link that stands in for the objects before the first known one. It has the name of that one,
// which would lead to them, and its times as upper bounds.
func (w *linkWalk) unreachable() state.TierLink {
	next := &w.ahead[0]
	total := next.TotalBytes - next.Bytes

	return state.TierLink{Number: next.Number - 1, Base: w.at, Next: next.Base,
		Bytes: total - w.passedBytes, TotalBytes: total, LastMs: next.LastMs, MaxMs: next.MaxMs,
		Table: state.TierPart{TierObject: next.Table.TierObject}}
}

// objectAt returns the link to the object that has an offset.
func (i index) objectAt(ctx context.Context, at topic.Offset) (*state.TierLink, error) {
	for link, err := range i.objects(ctx, at, everyLink) {
		return link, err
	}

	return nil, fmt.Errorf("%w: the tier of partition %d ends before offset %d", storage.ErrRange, i.p.ID, at)
}

// blocks returns the blocks of an object that end after an offset, of which there is at least one. An object that was
// given up counts as one block. The error may be a *Damage.
func (i index) blocks(ctx context.Context, link *state.TierLink, from topic.Offset) ([]entry, error) {
	whole := entryOf(link)
	if !isWanted(i.p, whole) {
		return []entry{*whole}, nil
	}
	if isUnreachable(link) {
		return nil, asDamage(i.p, whole, errUnreachable)
	}

	t, err := i.read(ctx, i.p, link.Table)
	if err != nil {
		return nil, asDamage(i.p, whole, err)
	}

	first := slices.IndexFunc(t.blocks, func(e entry) bool { return e.next > from })
	if first < 0 {
		return nil, asDamage(i.p, whole, storage.ErrCorrupt)
	}

	return t.blocks[first:], nil
}

// findBlock returns the first offset from one on whose block matches, or the end of the tier. match must hold for
// several blocks together if it holds for one of them.
func (s *Store) findBlock(ctx context.Context, p *state.Partition, from topic.Offset,
	match func(*entry) bool) (topic.Offset, error) {
	x := s.index(p)

	for link, err := range x.objects(ctx, from, func(l *state.TierLink) bool { return match(entryOf(l)) }) {
		if err != nil {
			return from, err
		}

		blocks, err := x.blocks(ctx, link, from)
		if err != nil {
			return from, err
		}

		for i := range blocks {
			if match(&blocks[i]) {
				return max(from, blocks[i].base), nil
			}
		}
	}

	return p.Tier.End, nil
}

// Keep returns the highest offset, but at least p.Low, from which the tier has keep bytes or more, and these bytes.
// It counts whole blocks, but none that was given up. The partition must have a tier.
func (s *Store) Keep(ctx context.Context, p *state.Partition, keep uint64) (from topic.Offset, bytes uint64, _ error) {
	const all = math.MaxInt64
	x := s.index(p)
	keep = min(keep, all)

	var lostBytes uint64 // among the records that stay
	for _, lost := range slices.Backward(p.Tier.Lost) {
		_, after, err := x.newest(ctx, max(lost.End, p.Low), all)
		if err != nil {
			return 0, 0, err
		}
		if lost.End <= p.Low || after >= keep+lostBytes {
			break
		}

		_, including, err := x.newest(ctx, max(lost.From, p.Low), all)
		if err != nil {
			return 0, 0, err
		}
		lostBytes += including - after
	}

	from, bytes, err := x.newest(ctx, p.Low, keep+lostBytes)
	return from, bytes - min(lostBytes, bytes), err
}

// newest is Keep from an offset on, which counts the blocks that were given up, too.
func (x index) newest(ctx context.Context, low topic.Offset, keep uint64) (from topic.Offset, bytes uint64, _ error) {
	p := x.p

	for link, err := range x.objects(ctx, low, func(l *state.TierLink) bool { return p.Tier.BytesAfter(l) < keep }) {
		if err != nil {
			return 0, 0, err
		}

		blocks, err := x.blocks(ctx, link, low)
		bytes = p.Tier.BytesAfter(link)
		for i := len(blocks) - 1; i >= 0 && bytes < keep; i-- {
			from = max(blocks[i].base, low)
			bytes += blocks[i].bytes
		}

		return from, bytes, err
	}

	return p.Tier.End, 0, nil
}

// Objects adds the objects that the tier of a partition needs. It returns a *Damage if it cannot find all of them.
func (s *Store) Objects(ctx context.Context, p *state.Partition, needed map[state.TierObject]bool) error {
	for link, err := range s.uncachedIndex(p).objects(ctx, p.Low, everyLink) {
		if err != nil {
			return err
		}
		if isUnreachable(link) && isWanted(p, entryOf(link)) {
			return asDamage(p, entryOf(link), errUnreachable)
		}

		needed[link.Table.TierObject] = true
	}

	return nil
}
