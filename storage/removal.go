package storage

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Sealed describes a sealed segment for the search of obsolete records.
type Sealed struct {
	ID      plan.ID
	Bytes   uint64 // size of the stored batches
	Extents Extents
	Damaged bool // it cannot be merged
}

// Sealed returns the sealed segments, oldest first. complete is false if the node must fetch segments of the layout.
func (l *Log) Sealed() (list []Sealed, complete bool) {
	r := l.replica()
	for _, id := range r.Sealed {
		summary := r.segments[id].summary.Load()
		list = append(list, Sealed{ID: id, Bytes: summary.Contents.Bytes, Extents: summary.Extents,
			Damaged: slices.Contains(r.Damaged, id) || slices.Contains(r.Failed, id)})
	}
	_, lacking := r.Pending()
	return list, len(lacking) == 0
}

// Merged reports whether the node has carried out the merge that writes output. It returns an error if the node cannot
// carry it out, and must fetch the output instead.
func (l *Log) Merged(output plan.ID) (bool, error) {
	pending, lacking := l.replica().Pending()
	if slices.ContainsFunc(lacking, output.Overlaps) {
		return false, fmt.Errorf("this node cannot write segment %s", output)
	}
	return !slices.ContainsFunc(pending, func(m *plan.Merge) bool { return m.Output == output }), nil
}

// HasMerged reports whether this node has carried out the layout's merges up to generation merges, so that its segments
// have none of the records that these merges remove.
func (l *Log) HasMerged(merges uint64) bool {
	if merges == 0 {
		return true
	}

	// Readers call this often, so the result is cached until the segments change.
	edits := l.compactor.edits.Load()
	if known := l.compactor.merged.Load(); known != nil && known.edits == edits && merges <= known.merges {
		return true
	}

	r := l.replica()
	done := r.Layout.Generation
	pending, lacking := r.Pending()
	if r.SealsInput() {
		// A merge waits for a segment that is not sealed yet, and pending does not list it.
		return false
	} else if len(pending) > 0 {
		done = pending[0].Output.Generation - 1
	}

	// Where the node must fetch an output, it serves its older segments meanwhile, which lack the later merges. If it has
	// no older segment there, readers get an error instead of removed records.
	for _, id := range r.Sealed {
		if slices.ContainsFunc(lacking, id.Overlaps) {
			done = min(done, id.Generation)
		}
	}

	l.compactor.merged.Store(&mergedState{done, edits})
	return merges <= done
}

// mergedState says how many merges were done when compactor.edits had a certain value. It is valid only until the next
// edit, because a repair may bring back the inputs of a merge.
type mergedState struct{ merges, edits uint64 }

// PlanRemoval returns the merge that removes the listed records from a segment, which is given by its number.
// tombstones says that some are the last records of their keys. Those must stay while the node lacks a segment, because
// it may still have older records of these keys. The error is ErrTryLater while another merge is pending.
func (l *Log) PlanRemoval(segment uint64, list plan.Removals, tombstones bool) (*plan.Merge, error) {
	r := l.replica()
	pending, lacking := r.Pending()
	i := slices.IndexFunc(r.Sealed, plan.ID{First: segment, Last: segment}.Overlaps)
	switch {
	case len(pending) > 0:
		return nil, ErrTryLater
	case i < 0 || !r.Mergeable(r.Sealed[i]) || tombstones && len(lacking) > 0:
		return nil, errors.New("the segment was deleted, or a segment must be repaired first")
	}

	m := r.MergeOf(r.Sealed[i : i+1])
	m.Removals = list
	m.Tombstones = tombstones
	if l.withLows(r, m) == nil {
		return nil, errors.New("the disk has no room to rewrite the segment")
	}
	return m, nil
}

// noteRemovals makes readers bypass the tails for the offsets from which merges remove records. A merge changes only
// segments, so the tails would still serve these records.
func (l *Log) noteRemovals(merges []plan.Merge) {
	note := func(id topic.PartitionID, end topic.Offset) {
		if p := l.partition(id); p != nil {
			p.mu.Lock()
			p.removed = max(p.removed, end)
			p.mu.Unlock()
		}
	}

	for _, m := range merges {
		for _, r := range m.Removals {
			note(r.Partition, r.End)
		}

		// An erasing merge does not list its expired records, so all extents of its inputs are affected.
		for _, s := range l.set.segments() {
			if m.EraseMs > 0 && s.Overlaps(m.Output) && s.ID != m.Output {
				s.each(func(e Extent) { note(e.Partition, e.Next) })
			}
		}
	}
}
