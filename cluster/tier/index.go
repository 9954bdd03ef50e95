package tier

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// index finds the objects and blocks of a partition that has a tier, by following its links.
type index struct {
	p    *topicstate.Partition
	read func(context.Context, *topicstate.Partition, tierstate.ObjectRange) (*table, error)
}

func (s *Store) index(p *topicstate.Partition) index { return index{p, s.cachedTable} }

// uncachedIndex is for checks: a cached table would hide that its object is gone.
func (s *Store) uncachedIndex(p *topicstate.Partition) index { return index{p, s.readTable} }

// errUnreachable means that records cannot be found, because every object with a link to them is missing or damaged.
var errUnreachable = fmt.Errorf("%w: the index object that locates these records in the bucket is missing or corrupt",
	storage.ErrCorrupt)

// isUnreachable reports whether a link only stands in for objects that cannot be found.
func isUnreachable(l *tierstate.TierLink) bool { return l.Table.Size == 0 }

func everyLink(*tierstate.TierLink) bool { return true }

// objects yields, in order, the links to the objects that end after the offset from and that match. A link that does
// not match is skipped together with the unknown objects before it. So if an object matches, match must also hold for
// the next known link, however far away that is.
//
// A run of objects that cannot be found comes as one link; see isUnreachable. An error means that the bucket has
// failed.
func (idx index) objects(ctx context.Context, from topic.Offset,
	match func(*tierstate.TierLink) bool) iter.Seq2[*tierstate.TierLink, error] {
	return func(yield func(*tierstate.TierLink, error) bool) {
		w := linkWalk{index: idx, at: from, ahead: idx.p.Tier.Links, intact: map[uint32]bool{}}

		for len(w.ahead) > 0 {
			link := &w.ahead[0]
			wanted := link.Next > w.at && match(link)

			// There are unknown objects before this link, and some of them may be wanted. Find their links first.
			if wanted && link.Base > w.at {
				if err := w.fillGap(ctx); err != nil {
					yield(nil, err)
					return
				}
				continue
			}

			if wanted {
				found, err := idx.orReplaced(ctx, link)
				if !yield(found, err) || err != nil {
					return
				}
			}
			w.pass(link)
		}
	}
}

// orReplaced returns the link itself, unless its object is a copy from Writer.Erase that is missing or damaged while
// the original is intact. Then it returns the link to the original. A replica of the bucket may lack the copy.
func (idx index) orReplaced(ctx context.Context, link *tierstate.TierLink) (*tierstate.TierLink, error) {
	replaced := idx.p.Tier.Replaced
	if len(replaced) == 0 || replaced[0].Next != link.Next {
		return link, nil
	}

	for _, candidate := range []*tierstate.TierLink{link, &replaced[0]} {
		if _, err := idx.read(ctx, idx.p, candidate.Table); !errors.Is(err, storage.ErrCorrupt) {
			return candidate, err
		}
	}

	return link, nil
}

// linkWalk iterates over the objects of a partition, from older to newer ones.
type linkWalk struct {
	index
	at          topic.Offset         // the walk has passed all records before this offset
	passedBytes uint64               // TotalBytes of the last link that was passed
	ahead       []tierstate.TierLink // the known links that are not passed; never changed in place
	intact      map[uint32]bool      // by Number: whether the table of an object ahead could be read; absent if not tried
}

// pass moves the walk beyond the first link ahead.
func (w *linkWalk) pass(link *tierstate.TierLink) {
	w.at = max(w.at, link.Next)
	w.passedBytes = max(w.passedBytes, link.TotalBytes)
	w.ahead = w.ahead[1:]
	delete(w.intact, link.Number)
}

// fillGap adds links to the objects before the first known one, from the table of the nearest intact object. Links only
// get fewer with age, so no later object knows more. If that does not help, it adds a link that marks the gap as
// unreachable.
func (w *linkWalk) fillGap(ctx context.Context) error {
	for i := range w.ahead {
		guide := &w.ahead[i]
		intact, wasRead := w.intact[guide.Number]
		if intact {
			break // its links were already added, and the gap remains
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

	w.ahead = slices.Concat([]tierstate.TierLink{w.unreachable()}, w.ahead)
	return nil
}

// unreachable returns a link that stands in for the objects before the first known one. It names that first object,
// whose table should lead to them, and uses its times as upper bounds.
func (w *linkWalk) unreachable() tierstate.TierLink {
	next := &w.ahead[0]
	total := next.TotalBytes - next.Bytes

	return tierstate.TierLink{Number: next.Number - 1, Base: w.at, Next: next.Base,
		Bytes: total - w.passedBytes, TotalBytes: total, LastMs: next.LastMs, MaxMs: next.MaxMs,
		Table: tierstate.ObjectRange{TierObject: next.Table.TierObject}}
}

// objectAt returns the link to the object that has an offset.
func (idx index) objectAt(ctx context.Context, at topic.Offset) (*tierstate.TierLink, error) {
	for link, err := range idx.objects(ctx, at, everyLink) {
		return link, err
	}

	return nil, fmt.Errorf("%w: tiered storage for partition %d ends before offset %d", storage.ErrRange, idx.p.ID, at)
}

// blocks returns the blocks of an object that end after the offset from. Without an error, there is at least one. An
// object that was given up counts as one block. The error may be a *Damage.
func (idx index) blocks(ctx context.Context, link *tierstate.TierLink, from topic.Offset) ([]entry, error) {
	whole := entryOf(link)
	if !isWanted(idx.p, whole) {
		return []entry{*whole}, nil
	}
	if isUnreachable(link) {
		return nil, asDamage(idx.p, whole, errUnreachable)
	}

	t, err := idx.read(ctx, idx.p, link.Table)
	if err != nil {
		return nil, asDamage(idx.p, whole, err)
	}

	first := slices.IndexFunc(t.blocks, func(e entry) bool { return e.next > from })
	if first < 0 {
		return nil, asDamage(idx.p, whole, storage.ErrCorrupt)
	}

	return t.blocks[first:], nil
}

// findBlock returns the first offset at or after from whose block matches, or the end of the tier. match is also
// applied to whole objects, to skip them unread. So it must hold for a run of blocks if it holds for one of them.
func (s *Store) findBlock(ctx context.Context, p *topicstate.Partition, from topic.Offset,
	match func(*entry) bool) (topic.Offset, error) {
	idx := s.index(p)

	for link, err := range idx.objects(ctx, from, func(l *tierstate.TierLink) bool { return match(entryOf(l)) }) {
		if err != nil {
			return from, err
		}

		blocks, err := idx.blocks(ctx, link, from)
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

// Keep applies a size limit. It returns the highest offset from which the tier still has at least keep bytes, or p.Low
// if it has less, and the bytes from there on. It counts whole blocks, except those that were given up. The partition
// must have a tier.
func (s *Store) Keep(ctx context.Context, p *topicstate.Partition, keep uint64) (from topic.Offset, bytes uint64,
	_ error) {
	const all = math.MaxInt64
	idx := s.index(p)
	keep = min(keep, all)

	// The links still count the bytes of ranges that were given up. So measure each such range among the records that
	// stay, newest first, and ask for that much more.
	var lostBytes uint64
	for _, lost := range slices.Backward(p.Tier.Lost) {
		_, after, err := idx.newest(ctx, max(lost.End, p.Low), all)
		if err != nil {
			return 0, 0, err
		}
		if lost.End <= p.Low || after >= keep+lostBytes {
			break
		}

		_, including, err := idx.newest(ctx, max(lost.From, p.Low), all)
		if err != nil {
			return 0, 0, err
		}
		lostBytes += including - after
	}

	from, bytes, err := idx.newest(ctx, p.Low, keep+lostBytes)
	return from, bytes - min(lostBytes, bytes), err
}

// newest is like Store.Keep with low in place of p.Low, but also counts the blocks that were given up.
func (idx index) newest(ctx context.Context, low topic.Offset, keep uint64) (from topic.Offset, bytes uint64, _ error) {
	p := idx.p

	// The result lies in the first object after which fewer than keep bytes follow, so one iteration is enough.
	for link, err := range idx.objects(ctx, low, func(l *tierstate.TierLink) bool { return p.Tier.BytesAfter(l) < keep }) {
		if err != nil {
			return 0, 0, err
		}

		blocks, err := idx.blocks(ctx, link, low)
		bytes = p.Tier.BytesAfter(link)
		for i := len(blocks) - 1; i >= 0 && bytes < keep; i-- {
			from = max(blocks[i].base, low)
			bytes += blocks[i].bytes
		}

		return from, bytes, err
	}

	return p.Tier.End, 0, nil
}

// Objects adds the objects of a partition's tier to needed. It returns a *Damage if it cannot find all of them.
func (s *Store) Objects(ctx context.Context, p *topicstate.Partition, needed map[tierstate.TierObject]bool) error {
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
