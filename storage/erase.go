package storage

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Readable says which records can be read at one moment. The others are to be erased.
type Readable struct {
	AtMs int64                                // the log time at which times to live are judged
	Low  func(topic.PartitionID) topic.Offset // the first readable offset; math.MaxInt64 if the partition was dropped

	// Sparse is a partition in which only some of the offsets from Low on are readable, or 0 if there is none. Has reports
	// which offsets these are. Each batch of that partition has one record.
	Sparse topic.PartitionID
	Has    func(topic.Offset) bool
}

// excludesSome reports whether a segment has records that are trimmed, dropped or expired.
func (r *Readable) excludesSome(summary *Summary) bool {
	return summary.Contents.ExpiresMs > 0 && summary.Contents.ExpiresMs <= r.AtMs ||
		summary.Extents.contains(func(e Extent) bool { return r.Low(e.Partition) > e.Base })
}

// filter appends the readable part of stored batches of one partition.
func (r *Readable) filter(dst []byte, id topic.PartitionID, batches []byte, c *batch.Compressor) ([]byte, error) {
	nextRemoved := func(at topic.Offset) topic.Offset {
		if id == r.Sparse && !r.Has(at) {
			return at
		}
		return math.MaxInt64
	}

	remover := batch.Remover{From: r.Low(id), ExpiredMs: r.AtMs, Compressor: c, NextRemoved: nextRemoved}
	dst, err := remover.Append(dst, batches)
	return remover.Flush(dst), err
}

// PlanErase looks at the first sealed segment whose number is in the range from..to. It returns the merge or deletion
// that erases the segment's unreadable records, or nil if there are none. The caller passes next as from in its next
// call. The error is ErrTryLater while another merge is pending.
func (l *Log) PlanErase(from, to uint64, readable *Readable) (m *plan.Merge, next uint64, err error) {
	r := l.replica()
	i := slices.IndexFunc(r.Layout.Segments, func(id plan.ID) bool { return id.Last >= from })
	if pending, _ := r.Pending(); i < 0 || len(pending) > 0 {
		return nil, from, ErrTryLater
	}

	id := r.Layout.Segments[i]
	next = r.Layout.Segments[i].Last + 1

	// The segments in the range were deleted meanwhile. This one is beyond it, and may be too new to be rewritten.
	if id.First > to {
		return nil, next, nil
	}

	s := r.segments[id]
	if s == nil {
		return nil, next, fmt.Errorf("segment %s has yet to be fetched from another node, or repaired", id)
	}

	removals, all, err := l.findUnreadable(s, readable)
	if err != nil || len(removals) == 0 && !readable.excludesSome(s.summary.Load()) {
		return nil, next, err
	}

	m = r.MergeOf([]plan.ID{id})
	switch {
	case !m.Checkpoint && l.index.usage(s).Live == 0:
		// Nothing in the segment is readable. A merge without inputs is a deletion.
		return &plan.Merge{Output: m.Output}, next, nil
	case m.Checkpoint || !r.Mergeable(id):
		return nil, next, fmt.Errorf("segment %s cannot be rewritten until corrupt segments are repaired", id)
	}

	m.EraseMs = readable.AtMs
	m.Removals = removals
	if l.withLows(r, m) == nil {
		return nil, next, fmt.Errorf("the disk has no room to rewrite segment %s", id)
	}

	// One command has room for a limited number of removals and low offsets. The rest needs another merge of this segment.
	if !all || len(m.Lows) == plan.LowsMax {
		next = from
	}
	return m, next, nil
}

// findUnreadable lists the unreadable records of the sparse partition in a segment. If the list would be too large for
// one merge, it stops early, and all is false. In that partition, records above the low offset can be unreadable too;
// readable.Has tells which are not.
func (l *Log) findUnreadable(s *segment, readable *Readable) (list plan.Removals, all bool, err error) {
	e, _ := s.extent(readable.Sparse)
	offsets := batch.RunBuilder{Base: e.Base}
	var b batch.Batch
	var rest []byte
	at := e.Base

	// Each iteration handles one batch. A read may return batches beyond the segment, so the loop checks the offset.
	for ; at < e.Next && offsets.Size() < plan.RemovalBytesMax/2; at = b.End() {
		if len(rest) == 0 {
			// Retention may have trimmed the partition since the last read.
			at = max(at, l.parts.lowIn(e))
			if at >= e.Next {
				break
			}
			rest, _, _, err = l.Read(e.Partition, at, valueBytesMax, nil)
		}

		if errors.Is(err, ErrTrimmed) {
			return nil, false, ErrTryLater
		} else if err == nil {
			rest, err = batch.Parse(rest, &b)
		}

		if err != nil {
			return nil, false, err
		}

		// A batch is empty if an earlier merge has already removed its record.
		if b.Len() > 0 && !readable.Has(b.BaseOffset) {
			offsets.Add(b.BaseOffset, b.End())
		}
	}

	if runs := offsets.Runs(); runs != "" {
		list = plan.Removals{{Partition: e.Partition, Base: e.Base, End: e.Next, Offsets: runs}}
	}
	return list, at >= e.Next, nil
}

// FirstExpiryMs returns the earliest log time at which a stored record expires, or 0 if no record has a time to live.
func (l *Log) FirstExpiryMs() (ms int64) {
	for _, s := range l.set.segments() {
		if summary := s.summary.Load(); summary != nil {
			ms = plan.Earliest(ms, summary.Contents.ExpiresMs)
		} else {
			ms = plan.Earliest(ms, s.expiresMs.Load())
		}
	}
	return ms
}

// FollowsLayout reports whether the disk has no outdated folder of the segments up to number upTo: all that a merge or
// deletion has replaced are gone.
func (l *Log) FollowsLayout(upTo uint64) bool {
	r := l.replica()
	outdated := func(id plan.ID) bool { return id.First <= upTo && !slices.Contains(r.Layout.Segments, id) }
	if slices.ContainsFunc(r.Sealed, outdated) {
		return false
	}

	// A running sweep takes a segment off the retired list before it deletes the folder.
	if !l.pins.sweeping.TryLock() {
		return false
	}
	defer l.pins.sweeping.Unlock()

	l.pins.mu.Lock()
	retired := slices.ContainsFunc(l.pins.retired, func(s *segment) bool { return s.First <= upTo })
	l.pins.mu.Unlock()

	l.Repairer.mu.Lock()
	defer l.Repairer.mu.Unlock()
	return !retired && len(l.Repairer.strays) == 0
}
