package storage

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// set has the segments of the log, oldest first. The last one is active. The offsets of a partition increase along the
// list.
type set struct {
	list atomic.Pointer[[]*segment] // never changed in place

	mu sync.Mutex // held while list is replaced
}

func (s *set) segments() []*segment {
	if p := s.list.Load(); p != nil {
		return *p
	}
	return nil
}

// change replaces the list.
func (s *set) change(edit func(old []*segment) []*segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := edit(append([]*segment(nil), s.segments()...))
	s.list.Store(&list)
}

// find returns the segment that contains a record, or nil.
func (s *set) find(id topic.PartitionID, offset topic.Offset) (*segment, Extent) {
	return findIn(s.segments(), id, offset)
}

// findIn returns the segment of a list that contains a record, or nil. It is a binary search whose first probe is the
// newest segment, because most reads are of recent records.
func findIn(list []*segment, id topic.PartitionID, offset topic.Offset) (*segment, Extent) {
	for middle := len(list) - 1; len(list) > 0; middle = len(list) / 2 {
		// A segment without the partition gives no direction, so use the nearest earlier one that has it.
		i := middle
		e, ok := list[i].extent(id)
		for !ok && i > 0 {
			i--
			e, ok = list[i].extent(id)
		}

		switch {
		case !ok || offset >= e.Next:
			list = list[middle+1:]
		case offset < e.Base:
			list = list[:i]
		default:
			return list[i], e
		}
	}
	return nil, Extent{}
}

// has reports whether a segment is still part of the log.
func (s *set) has(seg *segment) bool { return slices.Contains(s.segments(), seg) }

// named returns the segment with this name, or nil.
func (s *set) named(name string) *segment {
	d, ok := parseFolder(name)
	for _, segment := range s.segments() {
		if ok && segment.ID == d.ID {
			return segment
		}
	}
	return nil
}

// sealedOf returns the sealed segments in a list of the set.
func sealedOf(list []*segment) []*segment {
	return list[:sort.Search(len(list), func(i int) bool { return list[i].summary.Load() == nil })]
}

// committed returns the sealed segments up to the head. It leaves out one that is sealed, but not in the MANIFEST yet.
func (l *Log) committed() []*segment {
	head, _ := l.Head()
	list := sealedOf(l.set.segments())
	return list[:sort.Search(len(list), func(i int) bool { return list[i].Last > head.Number })]
}
