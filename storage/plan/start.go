package plan

import (
	"cmp"
	"math"
	"slices"
)

// Folder is a sealed segment that a start finds on the disk.
type Folder struct {
	ID
	Listed bool // in the file MANIFEST
}

// Resolve returns the indexes of the folders that make up the log, oldest first. listed is the number of folders in the
// MANIFEST. If all of them were found, they win over folders that overlap them. Otherwise the latest merge wins. A
// folder that overlaps no other is always taken, so a MANIFEST that is lost or outdated hides no record.
func Resolve(found []Folder, listed int) (keep []int) {
	order := make([]int, len(found))
	for i, f := range found {
		order[i] = i
		if f.Listed {
			listed--
		}
	}

	// listed now counts the listed folders that were not found.
	rank := func(f Folder) uint64 {
		if f.Listed && listed == 0 {
			return math.MaxUint64
		}
		return f.Generation
	}

	// Take the folders by descending rank, and skip each that overlaps one already taken.
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(rank(found[j]), rank(found[i])) })
	var taken []ID
	for _, i := range order {
		if from, to := bounds(taken, found[i].ID); from == to {
			taken = slices.Insert(taken, from, found[i].ID)
			keep = slices.Insert(keep, from, i)
		}
	}
	return keep
}

// Span is a range of a partition's records: Base to Next-1.
type Span struct {
	Base, Next int64
}

// MissingRange finds the first records from low to next-1 that are neither in the spans of the segments, oldest first,
// nor in the tail in memory; ok is false if there are none. before is the index of the following span, or -1.
func MissingRange(low, next int64, spans []Span, tail Span) (gap Span, before int, ok bool) {
	at := low
	for i, s := range spans {
		if s.Next <= at {
			continue
		}
		if s.Base > at {
			return Span{at, s.Base}, i, true
		}
		at = s.Next
	}

	if tail.Base <= at {
		at = max(at, tail.Next)
	}
	return Span{at, next}, -1, at < next
}
