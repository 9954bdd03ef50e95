package groupstate

import (
	"math"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A job is finished once its queue may delete it. It can stay on disk for long, because only a segment rewrite removes
// it from behind an unfinished job. Groups must not notice the difference:
//
//   - A native group that starts in a queue, or is reset, has the finished jobs settled in its cursor.
//   - A Kafka group has one offset, and a removed group leaves no cursor. So the queue stores its finished jobs before
//     a Kafka group is attached or moves back, and before any group is detached.

// FinishedJobs are offsets in one partition of a queue. The ranges are sorted, do not touch, and are read-only.
type FinishedJobs []topic.OffsetRange

// from returns the ranges that end after an offset.
func (f FinishedJobs) from(at topic.Offset) FinishedJobs {
	return f[sort.Search(len(f), func(i int) bool { return f[i].End > at }):]
}

// Pass returns the first offset from the given one on that is not finished.
func (f FinishedJobs) Pass(at topic.Offset) topic.Offset {
	if rest := f.from(at); len(rest) > 0 && rest[0].From <= at {
		return rest[0].End
	}
	return at
}

// Count returns how many offsets of a range are finished.
func (f FinishedJobs) Count(within topic.OffsetRange) (count topic.Offset) {
	for _, r := range f.from(within.From) {
		if r = r.Overlap(within); r.IsEmpty() {
			break
		}
		count += r.End - r.From
	}
	return count
}

// appendGaps appends the parts of a range that are outside some sorted ranges.
func appendGaps(list []topic.OffsetRange, rest topic.OffsetRange, sorted []topic.OffsetRange) []topic.OffsetRange {
	for _, r := range sorted {
		if r.From >= rest.End {
			break
		}
		if rest.From < r.From {
			list = append(list, topic.OffsetRange{From: rest.From, End: r.From})
		}
		rest.From = max(rest.From, r.End)
	}

	if rest.IsEmpty() {
		return list
	}
	return append(list, rest)
}

// settleIn settles the jobs in a cursor, as far as its bitmap reaches. c must be a copy.
func (f FinishedJobs) settleIn(c *Cursor) {
	for _, r := range f.from(c.AckFloor) {
		if r.From <= c.AckFloor || r.End-c.AckFloor <= settledAheadMax {
			c.settle(r.From, r.End)
		}
	}
}

// partitionJobs are the finished jobs of a partition. In a View, it never changes.
type partitionJobs struct {
	partition topic.PartitionID
	jobs      FinishedJobs
}

// bytes estimates the memory of stored jobs. p may be nil.
func (p *partitionJobs) bytes() int {
	if p == nil || len(p.jobs) == 0 {
		return 0
	}

	const structs, perRange = 80, 16
	return structs + perRange*len(p.jobs)
}

func (v *GroupView) storedJobs(id topic.PartitionID) *partitionJobs {
	stored, _ := btree.Get(&v.attachments.finished, id)
	return stored
}

// FinishedForKafka returns the jobs of a partition that no Kafka group gets, even if its committed offset is lower.
func (v *GroupView) FinishedForKafka(id topic.PartitionID) FinishedJobs {
	if stored := v.storedJobs(id); stored != nil {
		return stored.jobs
	}
	return nil
}

// KafkaCursor returns the position of a Kafka group as a cursor, in which the jobs of FinishedForKafka are settled.
func (v *GroupView) KafkaCursor(o *CommittedOffset) *Cursor {
	c := &Cursor{AckFloor: o.Offset}
	if jobs := v.FinishedForKafka(o.Partition); len(jobs) > 0 {
		p, _ := v.Partition(o.Partition)
		c.AckFloor = max(c.AckFloor, p.Low)
		jobs.settleIn(c)
	}
	return c
}

// ReadsInKafkaGroup reports whether an identity has used a Kafka group that is attached to a queue.
func (v *GroupView) ReadsInKafkaGroup(queue topic.Name, principal string) bool {
	return slices.ContainsFunc(v.attachments.ofQueue(queue), func(a *Attachment) bool {
		g, isKafka := v.KafkaGroup(a.Group)
		return isKafka && (g.CreatedBy == principal || slices.Contains(v.attachments.history(a.Group).users, principal))
	})
}

// FinishedJobs returns the jobs of a partition that a new or reset group would not get. Like Needed, it takes time for
// each dead or failed job.
func (q *Queue) FinishedJobs(id topic.PartitionID) FinishedJobs {
	p, _ := q.view.Partition(id)
	if !q.view.Has(feature.FinishedJobs) || p.Low == p.Next {
		return nil
	}

	// A group that the review will attach may still need any other job.
	if q.view.AwaitsReview(q.Name) {
		return q.view.FinishedForKafka(id)
	}

	return appendGaps(nil, topic.OffsetRange{From: p.Low, End: math.MaxInt64}, q.Needed(id))
}
