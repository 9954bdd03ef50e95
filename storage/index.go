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
func (i *index) lowMoved() { i.moves.Add(1) }

// partition returns the totals of a partition, the sealed segments from its first readable record on, and the segments
// after those.
func (i *index) partition(id topic.PartitionID) (_ total, sealed, unsealed []*segment) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.followSegmentsLocked()
	i.followLowLocked(id)
	t := i.totals[id]
	if t == nil || t.offsets == 0 {
		return total{low: i.parts.low(id)}, nil, i.all[i.sealed:]
	}
	return *t, i.fromLocked(t.from), i.all[i.sealed:]
}

// end returns the offset after the last record of a partition in the sealed segments.
func (i *index) end(id topic.PartitionID) topic.Offset {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.followSegmentsLocked()
	if i.totals[id] == nil {
		return 0
	}
	return i.totals[id].end
}

// usage returns the size of a segment's batches, and about how much of that a merge would keep now.
func (i *index) usage(s *segment) (u plan.Usage) {
	i.mu.Lock()
	i.followSegmentsLocked()
	if moves := i.moves.Load(); moves != i.followed {
		for id := range i.totals {
			i.followLowLocked(id)
		}
		i.followed = moves
	}

	if counted := i.usages[s]; counted != nil {
		u = *counted
	}
	i.mu.Unlock()

	if u.Live == 0 { // it is not sealed, or is about to be deleted: that must not depend on totals
		u.Bytes = 0
		s.each(func(e Extent) { u.Bytes, u.Live = u.Bytes+e.Bytes, u.Live+e.bytesFrom(i.parts.lowIn(e)) })
	}
	return u
}

func (x *index) fromLocked(number uint64) []*segment {
	list := x.all[:x.sealed]
	return list[sort.Search(len(list), func(i int) bool { return list[i].Last >= number }):]
}

// followSegmentsLocked counts the segments that are new, and no longer those that have left.
func (i *index) followSegmentsLocked() {
	all := i.set.segments()
	sealed := sealedOf(all)
	if len(all) == len(i.all) && len(sealed) == i.sealed && (len(all) == 0 || &all[0] == &i.all[0]) {
		return
	}

	before := i.usages
	i.all, i.sealed, i.usages = all, len(sealed), make(map[*segment]*plan.Usage, len(sealed))
	for _, s := range sealed {
		i.usages[s] = before[s]
		if before[s] == nil {
			i.addLocked(s)
		}
		delete(before, s)
	}

	for s := range before {
		if !i.removeLocked(s) {
			i.recountLocked()
			return
		}
	}
}

func (i *index) addLocked(s *segment) {
	u := new(plan.Usage)
	i.usages[s] = u
	for e := range s.summary.Load().Extents.All() {
		t := i.totals[e.Partition]
		if t == nil {
			t = &total{low: i.parts.low(e.Partition), from: math.MaxUint64}
			i.totals[e.Partition] = t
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
func (i *index) removeLocked(s *segment) bool {
	for e := range s.summary.Load().Extents.All() {
		t := i.totals[e.Partition]
		offsets, bytes := e.readable(t.low)
		t.offsets -= offsets
		t.bytes -= bytes
		t.extents--
		if t.extents == 0 {
			delete(i.totals, e.Partition)
		} else if offsets > 0 && e.Next == t.end {
			if other, _ := findIn(i.all[:i.sealed], e.Partition, t.end-1); other == nil {
				return false
			}
		}
	}
	return true
}

func (i *index) recountLocked() {
	clear(i.totals)
	for _, s := range i.all[:i.sealed] {
		i.addLocked(s)
	}
}

// followLowLocked takes the records off the totals that were trimmed since.
func (i *index) followLowLocked(id topic.PartitionID) {
	t, low := i.totals[id], i.parts.low(id)
	if t == nil || low == t.low {
		return
	} else if low < t.low { // at the start, and after an install
		i.recountLocked()
		return
	}

	for _, s := range i.fromLocked(t.from) {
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
		i.usages[s].Live -= bytes - bytesLeft
		if offsetsLeft > 0 {
			break
		}
	}

	t.low = low
}
