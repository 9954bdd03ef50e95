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
	AtMs int64                                // log time, for times to live
	Low  func(topic.PartitionID) topic.Offset // the first readable offset; math.MaxInt64 if the partition was dropped

	// In one partition, whose batches have one record each, only some offsets from Low on are readable.
	Sparse topic.PartitionID // 0 = there is none
	Has    func(topic.Offset) bool
}

// lacks reports whether a segment has records that are trimmed, dropped or expired.
func (r *Readable) lacks(m *Summary) bool {
	return m.Contents.ExpiresMs > 0 && m.Contents.ExpiresMs <= r.AtMs ||
		m.Extents.contains(func(e Extent) bool { return r.Low(e.Partition) > e.Base })
}

// filter appends the readable part of stored batches of one partition.
func (r *Readable) filter(dst []byte, id topic.PartitionID, batches []byte, c *batch.Compressor) ([]byte, error) {
	w := batch.Remover{From: r.Low(id), ExpiredMs: r.AtMs, Compressor: c, NextRemoved: func(at topic.Offset) topic.Offset {
		if id == r.Sparse && !r.Has(at) {
			return at
		}
		return math.MaxInt64
	}}
	dst, err := w.Append(dst, batches)
	return w.Flush(dst), err
}

// PlanErase looks at the first sealed segment with a number from..to, and returns the merge or deletion
// that erases its unreadable records; nil = it has none. next is the number to go on with after that. The error is
// ErrTryLater while another merge is pending.
func (l *Log) PlanErase(from, to uint64, readable *Readable) (m *plan.Merge, next uint64, err error) {
	r := l.replica()
	i := slices.IndexFunc(r.Layout.Segments, func(id plan.ID) bool { return id.Last >= from })
	if pending, _ := r.Pending(); i < 0 || len(pending) > 0 {
		return nil, from, ErrTryLater
	}

	id := r.Layout.Segments[i]
	next = r.Layout.Segments[i].Last + 1
	if id.First > to { // those before it were deleted meanwhile, and it may be too new to be rewritten
		return nil, next, nil
	}

	s := r.segments[id]
	if s == nil {
		return nil, next, fmt.Errorf("segment %s is not here until damaged segments are repaired", id)
	}

	removals, all, err := l.findUnreadable(s, readable)
	if err != nil || len(removals) == 0 && !readable.lacks(s.summary.Load()) {
		return nil, next, err
	}

	m = r.MergeOf([]plan.ID{id})
	switch {
	case !m.Checkpoint && l.index.usage(s).Live == 0:
		return &plan.Merge{Output: m.Output}, next, nil
	case m.Checkpoint || !r.Mergeable(id):
		return nil, next, fmt.Errorf("segment %s cannot be rewritten until damaged segments are repaired", id)
	}

	m.EraseMs = readable.AtMs
	m.Removals = removals
	if l.withLows(r, m) == nil {
		return nil, next, fmt.Errorf("the disk has no room to rewrite segment %s", id)
	}
	if !all || len(m.Lows) == plan.LowsMax {
		next = from // one command cannot name everything
	}
	return m, next, nil
}

// findUnreadable lists the unreadable records of the sparse partition in a segment: all, or as many as fit a merge.
func (l *Log) findUnreadable(s *segment, readable *Readable) (list plan.Removals, all bool, err error) {
	e, _ := s.extent(readable.Sparse)
	offsets := batch.RunBuilder{Base: e.Base}
	var b batch.Batch
	var rest []byte
	at := e.Base

	for ; at < e.Next && offsets.Size() < plan.RemovalBytesMax/2; at = b.End() { // a read may go beyond the segment
		if len(rest) == 0 {
			if at = max(at, l.parts.lowIn(e)); at >= e.Next {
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
		if b.Len() > 0 && !readable.Has(b.BaseOffset) {
			offsets.Add(b.BaseOffset, b.End())
		}
	}

	if runs := offsets.Runs(); runs != "" {
		list = plan.Removals{{Partition: e.Partition, Base: e.Base, End: e.Next, Offsets: runs}}
	}
	return list, at >= e.Next, nil
}

// FirstExpiryMs returns the log time at which the time to live of the first stored record ends; 0 = none has one.
func (l *Log) FirstExpiryMs() (ms int64) {
	for _, s := range l.set.segments() {
		if m := s.summary.Load(); m != nil {
			ms = plan.Earliest(ms, m.Contents.ExpiresMs)
		} else {
			ms = plan.Earliest(ms, s.expiresMs.Load())
		}
	}
	return ms
}

// FollowsLayout reports whether the folders of segments up to a number are those of the layout: none is left that a
// merge or deletion has replaced.
func (l *Log) FollowsLayout(upTo uint64) bool {
	r := l.replica()
	if slices.ContainsFunc(r.Sealed, func(id plan.ID) bool {
		return id.First <= upTo && !slices.Contains(r.Layout.Segments, id)
	}) || !l.pins.sweeping.TryLock() {
		return false
	}
	defer l.pins.sweeping.Unlock()

	l.pins.mu.Lock()
	retired := slices.ContainsFunc(l.pins.retired, func(s *segment) bool { return s.First <= upTo })
	l.pins.mu.Unlock()

	l.repairs.mu.Lock()
	defer l.repairs.mu.Unlock()
	return !retired && len(l.repairs.strays) == 0
}
