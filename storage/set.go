package storage

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// OpenSegmentsDefault is the default of Options.OpenSegments. Each needs 4 file descriptors, 8 goroutines and 0.1 MiB.
const OpenSegmentsDefault = 256

// set has the segments of the log, oldest first. The last one is active. The offsets of a partition increase along the
// list.
type set struct {
	list  atomic.Pointer[[]*segment] // never changed in place
	clock atomic.Int64
	most  int // maximum number of open segments

	mu sync.Mutex // held while list is replaced
}

func (t *set) segments() []*segment {
	if p := t.list.Load(); p != nil {
		return *p
	}
	return nil
}

// change replaces the list.
func (t *set) change(edit func(old []*segment) []*segment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := edit(append([]*segment(nil), t.segments()...))
	t.list.Store(&list)
}

// find returns the segment that contains a record, or nil. It starts with the newest segment, because most reads are of
// recent records.
func (t *set) find(id topic.PartitionID, offset topic.Offset) (*segment, Extent) {
	list := t.segments()
	for i := len(list) - 1; i >= 0; i-- {
		if e, ok := list[i].extent(id); ok && offset >= e.Base {
			if offset < e.Next {
				return list[i], e
			}
			return nil, Extent{}
		}
	}
	return nil, Extent{}
}

// has reports whether s is still part of the log.
func (t *set) has(s *segment) bool { return slices.Contains(t.segments(), s) }

// named returns the segment with this name, or nil.
func (t *set) named(name string) *segment {
	d, ok := parseFolder(name)
	for _, s := range t.segments() {
		if ok && s.ID == d.ID {
			return s
		}
	}
	return nil
}

// entered records the use of s, and closes other segments if too many are open.
func (t *set) entered(s *segment) {
	s.used.Store(t.clock.Add(1))
	if s.fresh.CompareAndSwap(true, false) {
		t.closeOldest()
	}
}

// closeOldest closes the sealed segments that were not read for the longest time.
func (t *set) closeOldest() {
	var open []*segment
	for _, s := range t.segments() {
		if s.summary.Load() != nil && s.isOpen() {
			open = append(open, s)
		}
	}
	for excess := len(open) - t.most; excess > 0; excess-- {
		oldest := open[0]
		for _, s := range open {
			if s.used.Load() < oldest.used.Load() {
				oldest = s
			}
		}
		oldest.closeIdle()
		oldest.used.Store(t.clock.Add(1)) // so that it is not chosen again in this loop
	}
}

// sealedSegments returns the sealed segments of the log, oldest first.
func (l *Log) sealedSegments() []*segment {
	list := l.set.segments()
	return list[:sort.Search(len(list), func(i int) bool { return list[i].summary.Load() == nil })]
}

// committed returns the sealed segments up to the head.
func (l *Log) committed() []*segment {
	h, _ := l.Head()
	list := l.sealedSegments()
	return list[:sort.Search(len(list), func(i int) bool { return list[i].Last > h.Number })]
}
