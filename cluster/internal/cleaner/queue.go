package cleaner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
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

// keptJobs is how many records the last merge has left in an extent of a queue. An extent keeps its range of offsets
// when records are removed. Without this count, the same records would look removable again and again.
type keptJobs struct {
	base  topic.Offset // If the extent begins earlier, it was joined with another, and the count is too low.
	count topic.Offset
}

// queuePartition is a partition of a queue that may have records to remove.
type queuePartition struct {
	*groupstate.Needs
	hasFullQuota bool
}

// countUnneeded counts the offsets of [from, end) that are a reason for a merge. Those before the first needed one
// usually are none, because retention deletes them. But a quota counts a share of them while they are in the same
// extent as a needed one.
func (p queuePartition) countUnneeded(from, end topic.Offset) topic.Offset {
	first := p.Ranges[0].From
	if end <= first {
		return 0
	}
	if !p.hasFullQuota {
		from = max(from, first)
	}
	return end - from - p.Count(from, end)
}

// queueCandidate is a segment with records that queues do not need.
type queueCandidate struct {
	candidate
	extents    []storage.Extent
	quotaBytes uint64 // the part of freed that counts against a full quota
}

// cleanQueues removes acknowledged records that retention cannot reach, because an earlier record must be kept. A full
// quota cannot wait until their segment is sealed and worth rewriting, but the work for it is paced.
func (c *Cleaner) cleanQueues(ctx context.Context) error {
	view := c.View()
	parts := c.queuePartitions(view)
	if len(parts) == 0 {
		c.kept = nil
		return nil
	}

	// The pace may allow only one merge, so the one that frees most for a quota comes first.
	segments, _ := c.Log.Sealed()
	candidates := c.queueCandidates(segments, parts)
	slices.SortStableFunc(candidates, func(a, b queueCandidate) int { return cmp.Compare(b.quotaBytes, a.quotaBytes) })

	var errs []error
	for _, s := range candidates {
		if s.Damaged && !c.Unpaced { // Erasure needs the error, because the records stay.
			continue
		}

		costMs := (s.Bytes + rewriteBytesMin) / quotaBytesPerMs
		if c.Unpaced || s.isWorthIt() || s.quotaBytes > 0 && c.quotaWrites.take(c.NowMs(), costMs) {
			if err := c.removeUnneeded(ctx, &s); err != nil {
				errs = append(errs, fmt.Errorf("segment %s: %w", s.ID, err))
			}
		}
	}

	if nowMs := c.NowMs(); nowMs >= c.quotaMs && quotaNeedsRotation(view, segments, parts) {
		c.quotaMs = nowMs + overdueEveryMs
		errs = append(errs, c.Propose(ctx, state.Encode(&state.RotateSegment{Segment: view.Segment()})))
	}
	return errors.Join(errs...)
}

// queuePartitions returns the partitions of queues that have gaps between their needed ranges, or a full quota.
func (c *Cleaner) queuePartitions(view *state.View) map[topic.PartitionID]queuePartition {
	parts := map[topic.PartitionID]queuePartition{}
	for id, needs := range c.needs.Get(&view.GroupView) {
		p, _ := view.Partition(id)
		hasFullQuota := needs.Ranges[0].From < p.Next && c.HasFullQuota(p.Topic)
		if len(needs.Ranges) > 1 || hasFullQuota {
			parts[id] = queuePartition{needs, hasFullQuota}
		}
	}
	return parts
}

// quotaNeedsRotation reports whether a full quota counts unneeded records that are in no sealed segment yet.
func quotaNeedsRotation(view *state.View, segments []storage.Sealed, parts map[topic.PartitionID]queuePartition) bool {
	for id, p := range parts {
		if !p.hasFullQuota {
			continue
		}

		sealedEnd := topic.Offset(0)
		for _, s := range slices.Backward(segments) {
			if e, ok := s.Extents.Find(id); ok {
				sealedEnd = e.Next
				break
			}
		}

		if end := view.NextOffset(id); sealedEnd < end && p.countUnneeded(sealedEnd, end) > 0 {
			return true
		}
	}

	return false
}

// queueCandidates returns the segments from which a merge would remove records. Its work depends on the number of
// extents, and not on the number of needed ranges.
func (c *Cleaner) queueCandidates(segments []storage.Sealed,
	parts map[topic.PartitionID]queuePartition) (list []queueCandidate) {
	before := c.kept
	c.kept = map[queueExtent]keptJobs{} // rebuilt in each call, so that deleted extents drop out

	ids := slices.Sorted(maps.Keys(parts))
	for _, sealed := range segments {
		s := queueCandidate{candidate: candidate{Sealed: sealed}}
		for e := range sealed.Extents.Of(ids) {
			p, ok := parts[e.Partition]
			if !ok {
				continue
			}

			stored := e.Next - e.Base
			removable := p.countUnneeded(e.Base, e.Next)

			// Erasure does not trust the count, because a new group needs the offsets of removed records, too.
			key := queueExtent{e.Partition, e.Next}
			if kept, ok := before[key]; ok && e.Base >= kept.base && !c.Unpaced {
				c.kept[key] = kept
				stored = kept.count
				removable = min(removable, kept.count-p.Count(e.Base, e.Next))
			}
			if removable <= 0 {
				continue
			}

			// The estimate assumes records of equal size.
			freed := uint64(float64(e.Bytes) * float64(removable) / float64(stored))
			s.extents = append(s.extents, e)
			s.freed += freed
			if p.hasFullQuota {
				s.quotaBytes += max(freed, 1)
			}
		}

		if len(s.extents) > 0 {
			list = append(list, s)
		}
	}

	return list
}

// removeUnneeded rewrites a segment without the records that its queues do not need.
func (c *Cleaner) removeUnneeded(ctx context.Context, s *queueCandidate) error {
	current := c.needs.Get(&c.View().GroupView) // A group may have been created or reset during an earlier merge.
	after := map[queueExtent]keptJobs{}

	for _, e := range s.extents {
		if needs := current[e.Partition]; needs != nil {
			s.lists = append(s.lists, unneeded(&e, needs.Ranges)...)
			after[queueExtent{e.Partition, e.Next}] = keptJobs{e.Base, needs.Count(e.Base, e.Next)}
		}
	}

	// Neither erasure nor a new leader knows what earlier merges have removed, and reading costs less than a merge.
	if slices.ContainsFunc(s.lists, func(o *obsolete) bool { return c.mayStore(ctx, &o.Removal) }) {
		if err := c.merge(ctx, &s.candidate); err != nil {
			return err
		}
	}

	maps.Copy(c.kept, after)
	return nil
}

// mayStore reports whether the log still has a record that a removal lists, or cannot be read there.
func (c *Cleaner) mayStore(ctx context.Context, removal *plan.Removal) bool {
	reader := &pass{log: c.Log, yield: c.Yield, part: &partition{ID: removal.Partition}}
	listed := removal.Offsets.From(removal.Base)
	found := false

	_, err := reader.read(ctx, removal.Base, removal.End, func(b *batch.Batch) (bool, error) {
		offsets := b.Offsets()
		for range b.Len() {
			if listed.Has(offsets.Next()) {
				found = true
			}
		}
		return !found, nil
	})
	return found || err != nil
}

// unneeded lists the records of an extent that lie outside the needed ranges.
func unneeded(e *storage.Extent, needed []topic.OffsetRange) (lists []*obsolete) {
	runs := batch.RunBuilder{Base: e.Base}
	flush := func(end topic.Offset) {
		if r := runs.Runs(); r != "" {
			lists = append(lists,
				&obsolete{Removal: plan.Removal{Partition: e.Partition, Base: runs.Base, End: end, Offsets: r}})
		}
		runs = batch.RunBuilder{Base: end}
	}

	// Visit each gap before a needed range. The last range has no end, so the loop never passes it.
	i := sort.Search(len(needed), func(i int) bool { return needed[i].End > e.Base })
	for from := e.Base; from < e.Next; i++ {
		if end := min(needed[i].From, e.Next); from < end {
			runs.Add(from, end)
			if runs.Size() > queueListBytes {
				flush(end)
			}
		}
		from = needed[i].End
	}

	flush(e.Next)
	return lists
}
