package cleaner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// queueExtent identifies the records of a partition in a segment, also after that was rewritten.
type queueExtent struct {
	partition topic.PartitionID
	next      topic.Offset
}

// queueListBytes is where a list of obsolete records ends, so that it fits into a command.
const queueListBytes = plan.RemovalBytesMax / 4

// cleanQueues removes acknowledged records that retention cannot reach, because an earlier record must be kept.
func (c *Cleaner) cleanQueues(ctx context.Context) error {
	// A partition is pinned if the ranges of offsets that its queue still needs have gaps between them.
	pinned := c.pinnedQueues()
	before := c.kept
	c.kept = map[queueExtent]topic.Offset{} // rebuilt in each call, so that deleted extents drop out
	if len(pinned) == 0 {
		return nil
	}

	var errs []error
	segments, _ := c.Log.Sealed()
	ids := slices.Sorted(maps.Keys(pinned))
	for _, sealed := range segments {
		s := candidate{Sealed: sealed}
		after := map[queueExtent]topic.Offset{}
		for e := range sealed.Extents.Of(ids) {
			needed := pinned[e.Partition]
			key := queueExtent{e.Partition, e.Next}
			if needed == nil || e.Next <= needed[0].From {
				continue // retention deletes the records before the first needed one
			}

			// An extent keeps its range of offsets when records are removed. Without the count from the last merge, the same
			// records would look removable again and again.
			lists, left := unneeded(&e, needed)
			had, known := before[key]
			if !known {
				had = e.Next - e.Base
			}

			c.kept[key] = had
			if left < had && len(lists) > 0 {
				s.lists = append(s.lists, lists...)
				after[key] = left

				// The estimate assumes records of equal size.
				s.freed += uint64(float64(e.Bytes) * float64(had-left) / float64(had))
			}
		}

		if len(s.lists) == 0 || s.Damaged || !s.isWorthIt() && !c.Unpaced {
			continue
		}

		if err := c.merge(ctx, &s); err != nil {
			errs = append(errs, fmt.Errorf("segment %s: %w", s.ID, err))
		} else {
			maps.Copy(c.kept, after)
		}
		pinned = c.pinnedQueues() // a group may have been created or reset meanwhile
	}

	return errors.Join(errs...)
}

// pinnedQueues returns the ranges of offsets that queues still need, for partitions that have gaps between them.
func (c *Cleaner) pinnedQueues() map[topic.PartitionID][]state.OffsetRange {
	pinned := map[topic.PartitionID][]state.OffsetRange{}
	for _, q := range c.View().Queues() {
		for _, id := range q.Partitions {
			if needed := q.Needed(id); len(needed) > 1 {
				pinned[id] = needed
			}
		}
	}
	return pinned
}

// unneeded lists the records of an extent that lie between the needed ranges, and counts the others.
func unneeded(e *storage.Extent, needed []state.OffsetRange) (lists []*obsolete, left topic.Offset) {
	left = e.Next - e.Base
	runs := batch.RunBuilder{Base: e.Base}
	flush := func(end topic.Offset) {
		if r := runs.Runs(); r != "" {
			lists = append(lists,
				&obsolete{Removal: plan.Removal{Partition: e.Partition, Base: runs.Base, End: end, Offsets: r}})
		}
		runs = batch.RunBuilder{Base: end}
	}

	// Visit each gap, from needed[i-1].End to needed[i].From, that overlaps the extent.
	first := sort.Search(len(needed), func(i int) bool { return needed[i].From > e.Base })
	for i := max(first, 1); i < len(needed) && needed[i-1].End < e.Next; i++ {
		from := max(needed[i-1].End, e.Base)
		end := min(needed[i].From, e.Next)
		runs.Add(from, end)
		left -= end - from
		if runs.Size() > queueListBytes {
			flush(end)
		}
	}

	flush(e.Next)
	return lists, left
}
