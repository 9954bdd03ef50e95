package storage

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// replica describes the sealed segments at one moment, for the decisions of package plan.
type replica struct {
	plan.Replica
	segments map[plan.ID]*segment
}

// replica describes the current sealed segments. The result is empty until the layout is known.
func (l *Log) replica() *replica {
	r := &replica{segments: map[plan.ID]*segment{}}
	layout := l.compactor.layout.Load()
	if layout == nil {
		return r
	}

	head, _ := l.Head()
	r.Layout = *layout
	r.Old = plan.Old(head.Number)
	r.Complete = l.Repairer.isComplete()
	r.Usage = func(id plan.ID) plan.Usage { return l.index.usage(r.segments[id]) }

	for _, s := range l.committed() {
		r.Sealed = append(r.Sealed, s.ID)
		r.segments[s.ID] = s

		// Rebuilding a damaged segment from the raft log needs the checkpoint of the segment before it. So neither that
		// segment nor a later one counts as old.
		f := l.Scrubber.finding(s)
		if f.held {
			r.Old = min(r.Old, plan.Old(s.Last))
		}

		if f.damage != "" {
			r.Damaged = append(r.Damaged, s.ID)
		} else if s.mergeFailed.Load() {
			r.Failed = append(r.Failed, s.ID)
		}
	}

	return r
}

func (r *replica) segmentsOf(ids []plan.ID) (list []*segment) {
	for _, id := range ids {
		list = append(list, r.segments[id])
	}
	return list
}

// Expiring reports whether retention is about to delete all records of an extent. A nil function never does.
type Expiring func(Extent) bool

// planner returns the same as replica, with Expiring set for the leader's decisions. A segment is expiring if retention
// is about to delete most of its readable bytes.
func (l *Log) planner(expiring Expiring) *replica {
	r := l.replica()
	if expiring == nil {
		return r
	}

	r.Expiring = func(id plan.ID) bool {
		var expiringBytes, otherBytes uint64
		r.segments[id].each(func(e Extent) {
			if n := e.bytesFrom(l.parts.lowIn(e)); n > 0 && expiring(e) {
				expiringBytes += n
			} else {
				otherBytes += n
			}
		})
		return expiringBytes > otherBytes
	}

	return r
}

// PlanMerge returns the next deletion or space-saving merge for the leader to propose, or nil if there is none.
func (l *Log) PlanMerge(expiring Expiring) *plan.Merge {
	r := l.planner(expiring)
	m := r.Choose(l.options.SegmentBytes)
	if m == nil {
		m = r.ChooseAgain(func(id plan.ID) bool { return !l.options.Replicated || l.Repairer.isUnavailable(id) })
	} else if n := l.opens.fitting(r.segmentsOf(m.Inputs)); n < len(m.Inputs) {
		m = r.MergeOf(m.Inputs[:n])
	}
	return l.withLows(r, m)
}

// PlanShort is PlanMerge for a cluster in which a disk is short of space: it also rewrites segments that gain little.
func (l *Log) PlanShort() *plan.Merge {
	if m := l.PlanMerge(nil); m != nil {
		return m
	}
	r, room := l.replica(), l.Space()
	room.Reserve(openBytes(l.options.SegmentBytes, ballastBytes) + openSpareBytes)
	return l.withLows(r, r.ChooseShort(room.Free))
}

// NewestDeadBytes returns the size of the deleted records in the segments that are too new to be merged or deleted.
func (l *Log) NewestDeadBytes() (n uint64) {
	head, _ := l.Head()
	for _, s := range l.set.segments() {
		if s.Last > plan.Old(head.Number) {
			u := l.index.usage(s)
			n += u.Bytes - u.Live
		}
	}
	return n
}

// PlanSort returns a merge that sorts a segment by partition, or nil if no segment needs that or space is short.
func (l *Log) PlanSort(expiring Expiring) *plan.Merge {
	if s := l.Space(); s.Free < s.Guard+2*uint64(l.options.SegmentBytes) {
		return nil
	}
	r := l.planner(expiring)
	return l.withLows(r, r.ChooseSort(func(id plan.ID) bool { return r.segments[id].summary.Load().isScattered() }))
}

// sortBytesMin is the size below which a segment is cheap to read in any order.
const sortBytesMin = 4 << 20

// isScattered reports whether a segment has several partitions, and sorting would at least halve its values.
func (s *Summary) isScattered() bool {
	sorted := uint64(s.Extents.Len()) + s.Contents.Bytes/valueBytesMax
	return s.Extents.Len() > 1 && s.Contents.Bytes >= sortBytesMin && s.Contents.Values >= 2*sorted
}

// withLows adds the current low offsets to a merge. It returns nil if m is nil, or if the disk has no room for it. A
// deletion is returned as it is. If there are too many offsets, the result may be another, smaller merge.
func (l *Log) withLows(r *replica, m *plan.Merge) *plan.Merge {
	if m == nil || len(m.Inputs) == 0 {
		return m
	}

	inputs := r.segmentsOf(m.Inputs)
	lows := map[topic.PartitionID]topic.Offset{}
	for _, s := range inputs {
		s.each(func(e Extent) {
			// A low offset matters only if the merge drops something below it: a whole batch, or any record if it erases. An
			// output that keeps its checkpoint also keeps its trimmed records.
			low := l.parts.lowIn(e)
			dropsRecords := low >= e.FirstEnd || low > e.Base && m.EraseMs > 0
			if dropsRecords && !m.Checkpoint {
				lows[e.Partition] = low
			}
		})
	}

	for _, id := range slices.Sorted(maps.Keys(lows))[:min(len(lows), plan.LowsMax)] {
		m.Lows = append(m.Lows, plan.Low{Partition: id, Offset: lows[id]})
	}

	// A command holds at most LowsMax offsets, and the other partitions are copied whole. The output of several inputs
	// could then be too large, so rewrite just the first input that has trimmed records.
	if len(lows) > plan.LowsMax && len(inputs) > 1 {
		i := slices.IndexFunc(inputs, func(s *segment) bool { u := l.index.usage(s); return u.Live < u.Bytes })
		if i >= 0 && r.Mergeable(m.Inputs[i]) {
			return l.withLows(r, r.MergeOf(m.Inputs[i:i+1]))
		}
	}

	if RoomFor(l.options.Dir, openBytes(l.options.SegmentBytes, ballastBytes)+l.mergeRoom(m, inputs)) != nil {
		return nil
	}
	return m
}
