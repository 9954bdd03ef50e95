package plan

import (
	"math"
	"sort"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Removal lists records of a compacted topic that a merge leaves out.
type Removal struct {
	Partition topic.PartitionID
	Base, End topic.Offset
	Offsets   batch.Runs // counted from Base, and below End
}

// Limits of the removals of one merge.
const (
	RemovalBytesMax = 480 << 10 // the sum of their sizes
	RemovalsMax     = RemovalBytesMax / removalOverhead
	removalOverhead = 32
)

// Size returns the most bytes that a removal takes in a command.
func (r *Removal) Size() int { return removalOverhead + len(r.Offsets) }

// Removals are ordered by partition and offset, and do not overlap.
type Removals []Removal

// Valid reports whether the removals are well-formed and within their limit.
func (list Removals) Valid() bool {
	last, size := Removal{}, 0
	for _, r := range list {
		outOfOrder := r.Partition < last.Partition || r.Partition == last.Partition && r.Base < last.End
		if outOfOrder || r.End <= r.Base || !r.Offsets.Within(uint64(r.End-r.Base)) {
			return false
		}
		last = r
		size += r.Size()
	}
	return size <= RemovalBytesMax
}

// Of returns the removals of one partition.
func (list Removals) Of(id topic.PartitionID) Removals {
	list = list[sort.Search(len(list), func(i int) bool { return list[i].Partition >= id }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].Partition > id })]
}

// Remover returns a batch.Remover that drops the listed records. They must all belong to one partition.
func (list Removals) Remover() *batch.Remover {
	var offsets batch.RunCursor
	return &batch.Remover{NextRemoved: func(at topic.Offset) topic.Offset {
		for len(list) > 0 && offsets.NextIn(at) == math.MaxInt64 {
			offsets = list[0].Offsets.From(list[0].Base)
			list = list[1:]
		}
		return offsets.NextIn(at)
	}}
}
