package plan

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ID names a sealed segment. The replicated log decides the names, so segments with the same ID have the same batches
// on all replicas.
type ID struct {
	First, Last uint64 // the numbers of the rotations that it covers
	Generation  uint64 // the number of the merge that wrote it; 0 if it was never merged
}

// String returns a name such as 0000000007-0000000007, or 0000000003-0000000006.2 for a merged segment.
func (id ID) String() string {
	name := fmt.Sprintf("%010d-%010d", id.First, id.Last)
	if id.Generation > 0 {
		name += fmt.Sprintf(".%d", id.Generation)
	}
	return name
}

// Overlaps reports whether two segments share a number.
func (id ID) Overlaps(o ID) bool { return id.First <= o.Last && o.First <= id.Last }

// Includes reports whether o is this segment, or an older one within its numbers.
func (id ID) Includes(o ID) bool {
	return id == o || id.First <= o.First && o.Last <= id.Last && o.Generation < id.Generation
}

func (id ID) includesAll(list []ID) bool {
	return !slices.ContainsFunc(list, func(o ID) bool { return !id.Includes(o) })
}

// bounds returns which segments of an ordered list overlap id: list[from:to].
func bounds(list []ID, id ID) (from, to int) {
	from = sort.Search(len(list), func(i int) bool { return list[i].Last >= id.First })
	return from, sort.Search(len(list), func(i int) bool { return list[i].First > id.Last })
}

func overlapping(list []ID, id ID) []ID {
	from, to := bounds(list, id)
	return list[from:to]
}

func has(list []ID, id ID) bool { return slices.Contains(overlapping(list, id), id) }

// Ordered reports whether segments are valid, oldest first and without overlap.
func Ordered(list []ID) bool {
	last := uint64(0)
	for _, id := range list {
		if id.First <= last || id.Last < id.First {
			return false
		}
		last = id.Last
	}
	return true
}

// Merge replaces all segments within the numbers of Output. The batches of Output depend only on this command and on
// its inputs, so a replica can carry it out at any later time.
type Merge struct {
	Output     ID
	Inputs     []ID  // without inputs, the segments are deleted, and there is no output
	Lows       []Low // by partition; other partitions are copied whole
	Checkpoint bool  // Output keeps the checkpoint of its only input, because a start may need it

	Removals   Removals // records of compacted topics, or of the schedule, to leave out
	Tombstones bool     // some of them are the last records of their keys

	// EraseMs, if it is not 0, makes the merge leave out every record below Lows, also in a batch that has later ones,
	// and the records whose time to live has ended at this log time.
	EraseMs int64
}

// Earliest returns the earlier of two times, where 0 stands for never.
func Earliest(aMs, bMs int64) int64 {
	if aMs == 0 || bMs == 0 {
		return aMs + bMs
	}
	return min(aMs, bMs)
}

// Low says that a merge leaves out the batches of a partition that lie wholly below Offset.
type Low struct {
	Partition topic.PartitionID
	Offset    topic.Offset
}

// Limits of merges.
const (
	InputsMax  = 1024
	LowsMax    = 30_000 // about 512 KiB; a later merge trims the other partitions
	MergesKept = 8      // a replica that is further behind fetches the outputs
)

// Low returns the first offset of a partition that the merge must keep.
func (m *Merge) Low(id topic.PartitionID) topic.Offset {
	i, ok := slices.BinarySearchFunc(m.Lows, id, func(l Low, id topic.PartitionID) int {
		return cmp.Compare(l.Partition, id)
	})
	if !ok {
		return 0
	}
	return m.Lows[i].Offset
}

// Valid reports whether the merge is well-formed.
func (m *Merge) Valid() bool {
	if !Ordered([]ID{m.Output}) || !Ordered(m.Inputs) {
		return false
	}

	replacesInputs := m.Output.includesAll(m.Inputs) && !has(m.Inputs, m.Output)
	lowsSorted := slices.IsSortedFunc(m.Lows, func(a, b Low) int { return cmp.Compare(a.Partition, b.Partition) })
	checkpointFits := !m.Checkpoint || len(m.Inputs) == 1 && m.Output.First == m.Output.Last
	return replacesInputs && lowsSorted && checkpointFits && m.Removals.Valid()
}

// Layout is the part of the replicated state that says which sealed segments every replica should have. Its slices
// never change in place.
type Layout struct {
	Segments   []ID    // oldest first
	Merges     []Merge // the latest ones that have an output, oldest first
	Generation uint64  // number of merges so far
}

// Rotated returns the layout after the rotation of a segment.
func (l Layout) Rotated(number uint64) Layout {
	l.Segments = append(slices.Clip(l.Segments), ID{First: number, Last: number})
	return l
}

// Merged returns the layout after a merge, or the reason why the merge does not fit. Segments are joined, but never
// split. So if two replicas have segments that overlap, one includes the other.
func (l Layout) Merged(m *Merge) (Layout, error) {
	if !m.Valid() {
		return l, fmt.Errorf("the merge into segment %s is malformed", m.Output)
	}

	from, to := bounds(l.Segments, m.Output)
	switch {
	case m.Output.Generation != l.Generation+1:
		return l, fmt.Errorf("merge %d does not follow merge %d", m.Output.Generation, l.Generation)
	case from == to || l.Segments[from].First != m.Output.First || l.Segments[to-1].Last != m.Output.Last:
		return l, fmt.Errorf("segment %s does not begin and end with existing segments", m.Output)
	case !m.Checkpoint && m.Output.Last > Old(l.Segments[len(l.Segments)-1].Last):
		return l, fmt.Errorf("segment %s would lose a checkpoint that a start may need", m.Output)
	}

	l.Generation++
	if len(m.Inputs) == 0 {
		// This is a deletion. No replica needs to carry out the earlier merges whose outputs it deletes.
		l.Segments = slices.Concat(l.Segments[:from], l.Segments[to:])
		l.Merges = slices.DeleteFunc(slices.Clone(l.Merges), func(o Merge) bool { return m.Output.Includes(o.Output) })
		return l, nil
	}

	l.Segments = slices.Concat(l.Segments[:from], []ID{m.Output}, l.Segments[to:])
	l.Merges = slices.Concat(l.Merges[max(len(l.Merges)+1-MergesKept, 0):], []Merge{*m})
	return l, nil
}
