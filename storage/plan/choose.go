package plan

import "slices"

// The methods in this file run on the leader. They return the next merge to propose, without its Lows, or nil.

// Choose returns a deletion, or a merge that frees space or joins small segments into one of at most segmentBytes. The
// leader proposes a merge only when it has finished the previous one, but deletions never wait. Choose returns nil if
// there is nothing to do now.
func (r *Replica) Choose(segmentBytes int64) *Merge {
	// The segments after r.Old are left alone, because a start needs their checkpoints.
	var old []Usage
	for _, id := range r.Layout.Segments {
		if id.Last <= r.Old {
			old = append(old, r.usageWithin(id))
		}
	}

	// First delete adjacent segments without readable records, which costs no writes. A segment that this node lacks also
	// looks empty, so it counts as dead only if no records are missing here.
	dead := func(i int) bool { return old[i].Live == 0 && (r.Complete || has(r.Sealed, r.Layout.Segments[i])) }
	for from := range old {
		to := from
		for to < len(old) && dead(to) {
			to++
		}
		if to > from {
			return &Merge{Output: r.output(r.Layout.Segments[from:to])}
		}
	}

	from, to := Run(old, segmentBytes)

	// Unless too much space is wasted, do not rewrite segments that retention is about to delete: exclude them, and look
	// for another run. Only the segments of a run are tested, because the test reads all their extents.
	for again := from < to && !r.wasteful(segmentBytes); again; from, to = Run(old, segmentBytes) {
		again = false
		for i := from; i < to; i++ {
			if r.expiring(r.Layout.Segments[i]) {
				old[i].Fixed = true
				again = true
			}
		}
	}

	return r.MergeOf(r.Layout.Segments[from:min(to, from+InputsMax)])
}

// ChooseShort is for a disk that is short of space. It returns a merge that rewrites the old segment with the largest
// fraction of dead bytes. That fraction must be at least a tenth, and the live bytes must fit into room.
func (r *Replica) ChooseShort(room uint64) *Merge {
	var best []ID
	bestLiveFraction := 1 - 1.0/deadMinDivisor
	for i, id := range r.Layout.Segments {
		if id.Last > r.Old || !r.Mergeable(id) {
			continue
		}
		if u := r.Usage(id); u.Live > 0 && u.Live <= room && float64(u.Live) <= bestLiveFraction*float64(u.Bytes) {
			best = r.Layout.Segments[i : i+1]
			bestLiveFraction = float64(u.Live) / float64(u.Bytes)
		}
	}

	return r.MergeOf(best)
}

// With deadMinDivisor, ChooseShort writes at most nine bytes for each byte that it frees.
const deadMinDivisor = 10

// usageWithin adds up the usage of this node's segments that overlap a segment of the layout. There are several if the
// node has not merged them yet.
func (r *Replica) usageWithin(id ID) Usage {
	sum := Usage{Fixed: !r.Mergeable(id)}
	for _, own := range overlapping(r.Sealed, id) {
		u := r.Usage(own)
		sum.Bytes += u.Bytes
		sum.Live += u.Live
	}
	return sum
}

// Mergeable reports whether a segment is in the layout, and intact on this node.
func (r *Replica) Mergeable(id ID) bool {
	return has(r.Layout.Segments, id) && has(r.Sealed, id) && !r.unusable(id)
}

// ChooseSort returns a merge that rewrites the newest unsorted segment that is not expiring.
func (r *Replica) ChooseSort(unsorted func(ID) bool) *Merge {
	for _, id := range slices.Backward(r.Sealed) {
		if id.Generation == 0 && r.Mergeable(id) && unsorted(id) && !r.expiring(id) {
			return r.MergeOf([]ID{id})
		}
	}
	return nil
}

// ChooseAgain replaces a merge whose output no node has, and which this node cannot carry out any more. The new merge
// takes the segments that this node has instead. That brings back records that compaction had removed, so it first does
// the same for all newer segments that the node lacks: their outputs may be without the tombstones.
func (r *Replica) ChooseAgain(unavailable func(ID) bool) *Merge {
	_, lacking := r.Pending()
	oldest := slices.IndexFunc(lacking, unavailable)
	if oldest < 0 || !r.Complete {
		return nil
	}

	for _, id := range slices.Backward(lacking[oldest:]) {
		if !slices.ContainsFunc(overlapping(r.Sealed, id), r.unusable) {
			if m := r.MergeOf([]ID{id}); m != nil && len(m.Inputs) > 0 && len(m.Inputs) <= InputsMax && m.Valid() {
				return m
			}
		}
	}
	return nil
}

// MergeOf returns the merge of adjacent segments of the layout, or nil while another merge is pending.
func (r *Replica) MergeOf(run []ID) *Merge {
	if pending, _ := r.Pending(); len(pending) > 0 || len(run) == 0 {
		return nil
	}
	m := &Merge{Output: r.output(run)}
	m.Checkpoint = m.Output.Last > r.Old
	for _, id := range run {
		m.Inputs = append(m.Inputs, overlapping(r.Sealed, id)...)
	}
	return m
}

func (r *Replica) output(run []ID) ID {
	return ID{First: run[0].First, Last: run[len(run)-1].Last, Generation: r.Layout.Generation + 1}
}
