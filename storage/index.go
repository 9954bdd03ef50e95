package storage

import (
	"math"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// index keeps running totals of the readable records in sealed segments, by partition and by segment, so that a query
// about sizes need not walk through all extents. The totals are updated lazily: each query first catches up with the
// segments and the low offsets. So the goroutine that appends never waits for the index. Many goroutines may use it.
type index struct {
	set   *set
	parts *partitionTable
	moves atomic.Uint64 // how often a low offset has changed

	mu sync.Mutex
	// Guarded by mu.
	followed uint64     // the value of moves when all totals were last brought up to date
	all      []*segment // the segments of the set at the last update
	sealed   int        // the length of the sealed prefix of all; only these segments are counted
	totals   map[topic.PartitionID]*total
	usages   map[*segment]*plan.Usage
}

// total describes the records of a partition in the sealed segments.
type total struct {
	low     topic.Offset // the low offset for which the totals were computed
	end     topic.Offset // the offset after the last extent
	offsets topic.Offset // the number of readable offsets
	bytes   uint64       // their size, by Extent.bytesFrom
	from    uint64       // no segment before this number has readable records of the partition
	extents int          // the number of extents, including those without readable records
}

// readable returns how many offsets and bytes of an extent lie from low on.
func (e *Extent) readable(low topic.Offset) (topic.Offset, uint64) {
	low = min(max(low, e.Base), e.Next)
	return e.Next - low, e.bytesFrom(low)
}

// lowMoved must be called after every change of partitionTable.low.
func (idx *index) lowMoved() { idx.moves.Add(1) }

// partition returns the totals of a partition, the sealed segments from its first readable record on, and the segments
// after those.
func (idx *index) partition(id topic.PartitionID) (_ total, sealed, unsealed []*segment) {
	idx.mu.Lock()
	defer idx.mu.Unlock()

	idx.followSegmentsLocked()
	idx.followLowLocked(id)

	t := idx.totals[id]
	if t == nil || t.offsets == 0 {
		return total{low: idx.parts.low(id)}, nil, idx.all[idx.sealed:]
	}
	return *t, idx.fromLocked(t.from), idx.all[idx.sealed:]
}

// end returns the offset after the last record of a partition in the sealed segments.
func (idx *index) end(id topic.PartitionID) topic.Offset {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	idx.followSegmentsLocked()
	if idx.totals[id] == nil {
		return 0
	}
	return idx.totals[id].end
}

// usage returns the size of a segment's batches, and about how much of that a merge would keep now.
func (idx *index) usage(s *segment) (u plan.Usage) {
	idx.mu.Lock()
	idx.followSegmentsLocked()
	if moves := idx.moves.Load(); moves != idx.followed {
		for id := range idx.totals {
			idx.followLowLocked(id)
		}
		idx.followed = moves
	}

	if counted := idx.usages[s]; counted != nil {
		u = *counted
	}
	idx.mu.Unlock()

	// Either the segment is not sealed, and so not counted, or it seems to have no readable records. That answer gets a
	// segment deleted, so confirm it from the extents instead of trusting running totals.
	if u.Live == 0 {
		u.Bytes = 0
		s.each(func(e Extent) {
			u.Bytes += e.Bytes
			u.Live += e.bytesFrom(idx.parts.lowIn(e))
		})
	}
	return u
}

// fromLocked returns the counted segments from a segment number on.
func (idx *index) fromLocked(number uint64) []*segment {
	list := idx.all[:idx.sealed]
	return list[sort.Search(len(list), func(i int) bool { return list[i].Last >= number }):]
}

// followSegmentsLocked adds newly sealed segments to the totals, and subtracts the segments that have left the log.
func (idx *index) followSegmentsLocked() {
	all := idx.set.segments()
	sealed := sealedOf(all)

	// The set never changes a list in place, so the same array means the same segments.
	if len(all) == len(idx.all) && len(sealed) == idx.sealed && (len(all) == 0 || &all[0] == &idx.all[0]) {
		return
	}

	before := idx.usages
	idx.all = all
	idx.sealed = len(sealed)
	idx.usages = make(map[*segment]*plan.Usage, len(sealed))
	for _, s := range sealed {
		idx.usages[s] = before[s]
		if before[s] == nil {
			idx.addLocked(s)
		}
		delete(before, s)
	}

	// Only the segments that have left remain in before.
	for s := range before {
		if !idx.removeLocked(s) {
			idx.recountLocked()
			return
		}
	}
}

// addLocked adds the extents of a sealed segment to the totals.
func (idx *index) addLocked(s *segment) {
	u := new(plan.Usage)
	idx.usages[s] = u
	for e := range s.summary.Load().Extents.All() {
		t := idx.totals[e.Partition]
		if t == nil {
			t = &total{low: idx.parts.low(e.Partition), from: math.MaxUint64}
			idx.totals[e.Partition] = t
		}

		offsets, bytes := e.readable(t.low)
		if offsets > 0 && (t.offsets == 0 || s.First < t.from) {
			t.from = s.First
		}

		t.end = max(t.end, e.Next)
		t.offsets += offsets
		t.bytes += bytes
		t.extents++
		u.Bytes += e.Bytes
		u.Live += bytes
	}
}

// removeLocked subtracts a segment from the totals. It returns false if they must be recounted: the segment had the
// newest readable records of a partition and no other one has them, so total.end is unknown.
func (idx *index) removeLocked(s *segment) bool {
	for e := range s.summary.Load().Extents.All() {
		t := idx.totals[e.Partition]
		offsets, bytes := e.readable(t.low)
		t.offsets -= offsets
		t.bytes -= bytes
		t.extents--
		if t.extents == 0 {
			delete(idx.totals, e.Partition)
		} else if offsets > 0 && e.Next == t.end {
			if other, _ := findIn(idx.all[:idx.sealed], e.Partition, t.end-1); other == nil {
				return false
			}
		}
	}
	return true
}

func (idx *index) recountLocked() {
	clear(idx.totals)
	for _, s := range idx.all[:idx.sealed] {
		idx.addLocked(s)
	}
}

// followLowLocked subtracts the records that were trimmed since the last call from the totals of a partition.
func (idx *index) followLowLocked(id topic.PartitionID) {
	t, low := idx.totals[id], idx.parts.low(id)
	if t == nil || low == t.low {
		return
	} else if low < t.low { // a low offset goes back only at the start, and after an install
		idx.recountLocked()
		return
	}

	for _, s := range idx.fromLocked(t.from) {
		t.from = s.First
		if t.offsets == 0 {
			break
		}

		e, ok := s.extent(id)
		if !ok {
			continue
		}

		offsets, bytes := e.readable(t.low)
		offsetsLeft, bytesLeft := e.readable(low)
		t.offsets = t.offsets - offsets + offsetsLeft
		t.bytes = t.bytes - bytes + bytesLeft
		idx.usages[s].Live -= bytes - bytesLeft

		// The new low offset is in or before this segment, so the later segments are unchanged.
		if offsetsLeft > 0 {
			break
		}
	}

	t.low = low
}
