package plan

import (
	"math"
	"slices"
)

// Replica compares the sealed segments of one node with the layout. The node can be behind the layout, because it
// merges in the background. It can also be ahead, while it replays the log after a start or an install.
type Replica struct {
	Layout   Layout
	Sealed   []ID           // oldest first
	Damaged  []ID           // the segments in Sealed that are damaged
	Failed   []ID           // the segments in Sealed that are intact, but whose merge has failed
	Old      uint64         // segments up to this number may be deleted or lose their checkpoint
	Complete bool           // every readable record is in a segment or in memory
	Usage    func(ID) Usage // returns the usage of a sealed segment
	Expiring func(ID) bool  // retention is about to delete most of a sealed segment; may be nil
}

func (r *Replica) head() uint64 {
	if len(r.Sealed) == 0 {
		return 0
	}
	return r.Sealed[len(r.Sealed)-1].Last
}

// Sealing reports whether the layout has a segment that the node has yet to seal.
func (r *Replica) Sealing() bool {
	n := len(r.Layout.Segments)
	return n > 0 && r.Layout.Segments[n-1].Last > r.head()
}

// SealsInput reports whether a merge takes a segment that the node has yet to seal. Pending does not list that merge.
func (r *Replica) SealsInput() bool {
	return slices.ContainsFunc(r.Layout.Segments, func(id ID) bool { return id.Last > r.head() && id.Generation > 0 })
}

func (r *Replica) unusable(id ID) bool { return has(r.Damaged, id) || has(r.Failed, id) }

// Pending returns the merges that the node has yet to carry out, in order, and the segments of the layout that it
// lacks even then. It must fetch those from another node.
func (r *Replica) Pending() (merges []*Merge, lacking []ID) {
	if merges, lacking = r.pending(math.MaxUint64); len(lacking) == 0 {
		return merges, nil
	}

	// In the place of a segment that it lacks, the node may still have old records that later tombstones delete. These
	// tombstones must stay until it has fetched that segment, or the deleted keys would come back.
	return r.pending(lacking[0].First)
}

// pending simulates the merges of the layout on the node's segments, and returns the same as Pending. It skips merges
// that remove tombstones from segments after number tombstonesUpTo.
func (r *Replica) pending(tombstonesUpTo uint64) (merges []*Merge, lacking []ID) {
	have := slices.Clone(r.Sealed)
	for i := range r.Layout.Merges {
		m := &r.Layout.Merges[i]
		if m.Tombstones && m.Output.First > tombstonesUpTo {
			continue
		}
		if !slices.ContainsFunc(m.Inputs, func(id ID) bool { return !has(have, id) || r.unusable(id) }) {
			from, to := bounds(have, m.Output)
			have = slices.Replace(have, from, to, m.Output)
			merges = append(merges, m)
		}
	}

	// A segment does not count as lacking if the node has yet to seal it, or already has a later merge in its place.
	for _, id := range r.Layout.Segments {
		if id.Last <= r.head() && !has(have, id) && id.includesAll(overlapping(have, id)) {
			lacking = append(lacking, id)
		}
	}
	return merges, lacking
}

// Behind reports whether merges must run at full speed: because a second merge is pending, records are missing, or dead
// records take too much disk space. segmentBytes is the size of a full segment.
func (r *Replica) Behind(segmentBytes int64) bool {
	merges, _ := r.Pending()
	return len(merges) > 1 || !r.Complete || r.wasteful(segmentBytes)
}

// wasteful reports whether the old segments take more than twice their readable bytes plus one full segment.
func (r *Replica) wasteful(segmentBytes int64) bool {
	var sum Usage
	for _, id := range r.Sealed {
		if id.Last <= r.Old {
			u := r.Usage(id)
			sum.Bytes += u.Bytes
			sum.Live += u.Live
		}
	}
	return sum.Bytes > 2*sum.Live+uint64(segmentBytes)
}

func (r *Replica) expiring(id ID) bool { return r.Expiring != nil && r.Expiring(id) }

// NextMerge returns the merge to carry out now, or nil. A merge that drops a checkpoint waits until this node no longer
// needs that checkpoint for a start.
func (r *Replica) NextMerge() *Merge {
	merges, _ := r.Pending()
	if len(merges) == 0 || !merges[0].Checkpoint && merges[0].Output.Last > r.Old {
		return nil
	}
	return merges[0]
}

// Obsolete returns the segments to delete: they have left the layout, and nothing in them is readable. The inputs of
// pending merges stay, unless the disk is too full to merge.
func (r *Replica) Obsolete(diskFull bool) (list []ID) {
	merges, _ := r.Pending()
	for _, id := range r.Sealed {
		// A segment with a later generation is ahead of the layout, which catches up during the replay.
		if id.Last > r.Old || id.Generation > r.Layout.Generation || has(r.Layout.Segments, id) {
			continue
		}
		input := slices.ContainsFunc(merges, func(m *Merge) bool { return has(m.Inputs, id) })
		if (diskFull || !input) && r.Usage(id).Live == 0 {
			list = append(list, id)
		}
	}
	return list
}

// Repairs returns which of another node's segments to fetch. Each element of the list replaces the segments of this
// node that it overlaps. If inputs is set, it instead selects segments that the other node has not merged yet, provided
// that records are damaged or missing here. Intact segments are replaced oldest first, so call it again after a repair.
func (r *Replica) Repairs(other []ID, inputs bool) (list [][]ID) {
	_, lacking := r.Pending()
	for _, id := range r.Layout.Segments {
		damaged := len(overlapping(r.Damaged, id)) > 0
		offered := overlapping(other, id)
		switch {
		case !damaged && !has(lacking, id), id.Last > r.head():
		// The segment is in order, or not sealed yet.
		case !damaged && r.Complete && id != lacking[0]:
		// An older segment comes first. This one may no longer have the tombstones for records in that one.
		case !id.includesAll(offered) || !id.includesAll(overlapping(r.Sealed, id)):
		// One of the two nodes is ahead of the layout.
		case has(offered, id) != inputs && (!inputs || damaged || !r.Complete):
			// The other node has the segment itself or, with inputs, only its inputs. Skip those that are intact here.
			want := slices.DeleteFunc(slices.Clone(offered), func(o ID) bool {
				own := overlapping(r.Sealed, o)
				return len(own) == 1 && own[0].Includes(o) && !has(r.Damaged, own[0])
			})
			if len(want) > 0 {
				list = append(list, want)
			}
		}
	}

	return list
}
