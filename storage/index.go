package storage

import (
	"math"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// index keeps running totals of the readable records in sealed segments, by partition and by segment. So no question
// about sizes walks through all extents. It catches up with the segments and the low offsets when it is asked, and
// costs the goroutine that appends nothing. Many goroutines may use it.
type index struct {
	set   *set
	parts *partTable
	moves atomic.Uint64 // how often a low offset has changed

	mu sync.Mutex
	// Guarded by mu.
	followed uint64     // moves, when all totals were last brought up to date
	all      []*segment // of the set
	sealed   int        // how many of all are counted
	totals   map[topic.PartitionID]*total
	usages   map[*segment]*plan.Usage
}

// total describes the records of a partition in the sealed segments.
type total struct {
	low     topic.Offset // from which on they are counted
	end     topic.Offset // of the last extent
	offsets topic.Offset // how many are readable
	bytes   uint64       // their size, by Extent.bytesFrom
	from    uint64       // no segment before this number has any of them
	extents int          // readable or not
}

// readable returns how many offsets and bytes of an extent lie from low on.
func (e *Extent) readable(low topic.Offset) (topic.Offset, uint64) {
	low = min(max(low, e.Base), e.Next)
	return e.Next - low, e.bytesFrom(low)
}

// lowMoved must follow every change of partTable.low.
func (x *index) lowMoved() { x.moves.Add(1) }

// partition returns the totals of a partition, the sealed segments from its first readable record on, and the segments
// after those.
func (x *index) partition(id topic.PartitionID) (_ total, sealed, unsealed []*segment) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.followSegmentsLocked()
	x.followLowLocked(id)
	t := x.totals[id]
	if t == nil || t.offsets == 0 {
		return total{low: x.parts.low(id)}, nil, x.all[x.sealed:]
	}
	return *t, x.fromLocked(t.from), x.all[x.sealed:]
}

// end returns the offset after the last record of a partition in the sealed segments.
func (x *index) end(id topic.PartitionID) topic.Offset {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.followSegmentsLocked()
	if x.totals[id] == nil {
		return 0
	}
	return x.totals[id].end
}

// usage returns the size of a segment's batches, and about how much of that a merge would keep now.
func (x *index) usage(s *segment) (u plan.Usage) {
	x.mu.Lock()
	x.followSegmentsLocked()
	if moves := x.moves.Load(); moves != x.followed {
		for id := range x.totals {
			x.followLowLocked(id)
		}
		x.followed = moves
	}
	if counted := x.usages[s]; counted != nil {
		u = *counted
	}
	x.mu.Unlock()
	if u.Live == 0 { // it is not sealed, or is about to be deleted: that must not depend on totals
		u.Bytes = 0
		s.each(func(e Extent) { u.Bytes, u.Live = u.Bytes+e.Bytes, u.Live+e.bytesFrom(x.parts.lowIn(e)) })
	}
	return u
}

func (x *index) fromLocked(number uint64) []*segment {
	list := x.all[:x.sealed]
	return list[sort.Search(len(list), func(i int) bool { return list[i].Last >= number }):]
}

// followSegmentsLocked counts the segments that are new, and no longer those that have left.
func (x *index) followSegmentsLocked() {
	all := x.set.segments()
	sealed := sealedOf(all)
	if len(all) == len(x.all) && len(sealed) == x.sealed && (len(all) == 0 || &all[0] == &x.all[0]) {
		return
	}
	before := x.usages
	x.all, x.sealed, x.usages = all, len(sealed), make(map[*segment]*plan.Usage, len(sealed))
	for _, s := range sealed {
		x.usages[s] = before[s]
		if before[s] == nil {
			x.addLocked(s)
		}
		delete(before, s)
	}
	for s := range before {
		if !x.removeLocked(s) {
			x.recountLocked()
			return
		}
	}
}

func (x *index) addLocked(s *segment) {
	u := new(plan.Usage)
	x.usages[s] = u
	for e := range s.summary.Load().Extents.All() {
		t := x.totals[e.Partition]
		if t == nil {
			t = &total{low: x.parts.low(e.Partition), from: math.MaxUint64}
			x.totals[e.Partition] = t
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

// removeLocked reports whether the totals are right without the segment. They are not if a partition has lost its last
// readable records.
func (x *index) removeLocked(s *segment) bool {
	for e := range s.summary.Load().Extents.All() {
		t := x.totals[e.Partition]
		offsets, bytes := e.readable(t.low)
		t.offsets -= offsets
		t.bytes -= bytes
		t.extents--
		if t.extents == 0 {
			delete(x.totals, e.Partition)
		} else if offsets > 0 && e.Next == t.end {
			if other, _ := findIn(x.all[:x.sealed], e.Partition, t.end-1); other == nil {
				return false
			}
		}
	}
	return true
}

func (x *index) recountLocked() {
	clear(x.totals)
	for _, s := range x.all[:x.sealed] {
		x.addLocked(s)
	}
}

// followLowLocked takes the records off the totals that were trimmed since.
func (x *index) followLowLocked(id topic.PartitionID) {
	t, low := x.totals[id], x.parts.low(id)
	if t == nil || low == t.low {
		return
	} else if low < t.low { // at the start, and after an install
		x.recountLocked()
		return
	}
	for _, s := range x.fromLocked(t.from) {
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
		x.usages[s].Live -= bytes - bytesLeft
		if offsetsLeft > 0 {
			break
		}
	}
	t.low = low
}
