package cleaner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// A segment is rewritten at once if that frees a quarter of it, so at most three bytes are written for each freed one.
const worthDivisor = 4

// rewriteBytesMin is what a merge costs besides its batches. Without it, tiny segments could be rewritten at any rate.
const rewriteBytesMin = 256 << 10

// candidate is a segment and its obsolete records.
type candidate struct {
	storage.Sealed
	lists   []*obsolete
	freed   uint64
	overdue bool   // some of the records have been replaced for longer than CompactWithin
	pass    uint64 // the oldest pass among the lists
}

func (c *candidate) isWorthIt() bool { return c.freed*worthDivisor >= c.Bytes }

// rewrite merges the segments that are worth it, and as many others as the pace allows.
func (c *Cleaner) rewrite(ctx context.Context, parts []*partition) error {
	var errs []error
	urgent := c.Unpaced || obsoleteBytes(parts...) > obsoleteBytesMax
	for _, s := range c.candidates(parts) {
		if s.isWorthIt() || urgent || s.overdue ||
			c.writes.take(c.NowMs(), (s.Bytes+rewriteBytesMin)/writeBytesPerMs) {
			if err := c.merge(ctx, &s); err != nil {
				errs = append(errs, fmt.Errorf("segment %s: %w", s.ID, err))
			}
		}
	}
	return errors.Join(errs...)
}

// candidates returns the segments with obsolete records. The one that has waited longest is the first.
func (c *Cleaner) candidates(parts []*partition) []candidate {
	segments, complete := c.Log.Sealed()
	all := make([]candidate, len(segments))
	for i, s := range segments {
		all[i] = candidate{Sealed: s, pass: math.MaxUint64}
	}

	for _, p := range parts {
		// The repair of a missing segment may bring back older records of a tombstone's key. So the findings for this
		// partition are dropped, and it is read again later.
		if !complete && slices.ContainsFunc(p.obsolete, func(o *obsolete) bool { return o.tombstones }) {
			delete(c.partitions, p.ID)
			continue
		}

		for _, o := range p.obsolete {
			// The segment may have been merged since the pass, so find the one that now covers its number.
			i := sort.Search(len(all), func(i int) bool { return all[i].ID.Last >= o.segment })
			if i < len(all) && !o.merged {
				s := &all[i]
				s.lists = append(s.lists, o)
				s.freed += o.bytes
				s.pass = min(s.pass, o.pass)
				s.overdue = s.overdue || o.window < p.overdueBelow
			}
		}
	}

	all = slices.DeleteFunc(all, func(s candidate) bool { return len(s.lists) == 0 || s.Damaged })
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.pass, b.pass) })
	return all
}

// merge removes the obsolete records of a segment, with as many commands as their lists need.
func (c *Cleaner) merge(ctx context.Context, s *candidate) error {
	slices.SortStableFunc(s.lists, func(a, b *obsolete) int { return cmp.Compare(a.Partition, b.Partition) })
	for rest := s.lists; len(rest) > 0; {
		var removals plan.Removals
		size, tombstones := 0, false
		for _, o := range rest {
			size += o.Size()
			if size > plan.RemovalBytesMax {
				break
			}
			removals = append(removals, o.Removal)
			tombstones = tombstones || o.tombstones
		}

		if err := c.Merge(ctx, s.ID.Last, removals, tombstones); err != nil {
			return err
		}

		// Mark the lists after each command, so that a later failure does not repeat them.
		for range removals {
			rest[0].merged = true
			rest = rest[1:]
		}
	}

	return nil
}
