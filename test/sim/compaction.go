package sim

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// replica describes the node for package plan.
func (n *node) replica() *plan.Replica {
	r := &plan.Replica{Layout: n.machine.View().Layout(), Old: plan.Old(n.head().id.Last), Complete: true,
		Usage: n.usage}
	for _, s := range n.list {
		r.Sealed = append(r.Sealed, s.id)
		if s.damaged {
			r.Damaged = append(r.Damaged, s.id)
		}
	}

	all := n.segments()
	for id, p := range n.parts {
		r.Complete = r.Complete && (p.gone || covered(all, id, p.low, p.next) == nil)
	}
	return r
}

// sealed returns sealed segments by their IDs.
func (n *node) sealed(ids ...plan.ID) []*segment {
	return slices.DeleteFunc(slices.Clone(n.list), func(s *segment) bool { return !slices.Contains(ids, s.id) })
}

// low returns the first readable offset of a partition.
func (n *node) low(id topic.PartitionID) topic.Offset {
	if p := n.parts[id]; p != nil && !p.gone {
		return p.low
	}
	return math.MaxInt64
}

// usage is what a segment holds, and how much of it a merge would keep.
func (n *node) usage(segment plan.ID) (u plan.Usage) {
	for id, e := range n.sealed(segment)[0].extents {
		low := n.low(id)
		if low < e.base+topic.Offset(e.batches[0].Count) {
			low = e.base
		}
		u.Bytes += e.bytes
		u.Live += plan.Live(int64(e.base), int64(e.next), int64(low), e.bytes)
	}
	return u
}

// proposeMerge commits the merge that the leader chooses, if any.
func (w *world) proposeMerge() error {
	r := w.leader.replica()
	again := r.ChooseAgain(func(id plan.ID) bool {
		return !slices.ContainsFunc(w.nodes, func(n *node) bool { return len(n.sealed(id)) > 0 })
	})
	m := cmp.Or(r.Choose(segmentBytes), again, r.ChooseSort(func(id plan.ID) bool { return id.First%2 == 0 }))
	if m == nil {
		return nil
	}

	if len(m.Inputs) > 1 && w.fault(2) {
		w.say("all disks are full")
		for _, n := range w.nodes {
			n.full = true
		}
	}

	if m == again {
		w.stats["merges planned again"]++
	}
	if _, err := r.Layout.Merged(m); err != nil {
		return err
	}

	for _, id := range slices.Sorted(maps.Keys(w.model.parts)) {
		if !m.Checkpoint && w.model.parts[id].next > 0 {
			m.Lows = append(m.Lows, plan.Low{Partition: id, Offset: w.leader.low(id)})
		}
	}

	return w.commit(command{what: fmt.Sprintf("merge %v into %v", m.Inputs, m.Output),
		bytes: state.Encode((*segmentstate.Merge)(m))})
}

// compactionStep continues the running deletion, merge or repair, or starts one.
func (n *node) compactionStep() error {
	if n.compaction == nil {
		n.compaction = n.findCompaction()
		if n.compaction == nil {
			return nil
		}
	}

	for range 1 + n.r.IntN(8) {
		if done, err := n.runStep(n.compaction); done || err != nil {
			n.compaction = nil
			return err
		}
		if n.fault(30) { // these moments are rare, and the ones that matter
			return n.crash()
		}
	}

	return nil
}

func (n *node) findCompaction() *job {
	r := n.replica()
	if ids := r.Obsolete(n.full); len(ids) > 0 {
		n.stats["deletes"]++
		return &job{fmt.Sprint("delete ", ids), n.replace(n.sealed(ids...))}
	}
	if n.full || n.slow {
		return nil
	}
	if m := r.NextMerge(); m != nil {
		return n.merge(m)
	}
	return n.findRepair(r)
}

// edit replaces the MANIFEST. A start finishes moving the received folders, so that is part of the same step.
func (n *node) edit(old []*segment, add ...*segment) {
	n.list = slices.DeleteFunc(slices.Concat(n.list, add), func(s *segment) bool { return slices.Contains(old, s) })
	slices.SortFunc(n.list, func(a, b *segment) int { return cmp.Compare(a.id.First, b.id.First) })
	n.disk.earlier = n.disk.manifest
	n.disk.manifest.folders = n.list
	for _, s := range add {
		if !slices.Contains(n.disk.folders, s) {
			n.disk.folders = append(n.disk.folders, s)
		}
	}
}

// replace edits the MANIFEST, and then deletes the old folders: SEALED first.
func (n *node) replace(old []*segment, add ...*segment) []func() error {
	steps := []func() error{func() error { n.edit(old, add...); return nil }}
	for _, s := range old {
		steps = append(steps,
			func() error { s.mark = written; return nil },
			func() error { n.disk.remove(s); return nil })
	}
	return steps
}

// overlapped returns the sealed segments that overlap one of ids.
func (n *node) overlapped(ids ...plan.ID) []*segment {
	return slices.DeleteFunc(slices.Clone(n.list), func(s *segment) bool {
		return !slices.ContainsFunc(ids, s.id.Overlaps)
	})
}

// merge writes and seals the output of a merge, which then replaces the inputs.
func (n *node) merge(m *plan.Merge) *job {
	inputs := n.sealed(m.Inputs...)
	to := newSegment(m.Output)
	last := inputs[len(inputs)-1]
	to.from = inputs[0].from
	to.point = last.point
	to.term = last.term
	if m.Checkpoint {
		to.chunks = last.chunks
		n.stats["sorted heads"]++
	}

	for _, s := range inputs {
		for id, e := range s.extents {
			for _, b := range e.batches {
				if b.Base+topic.Offset(b.Count) > m.Low(id) {
					to.add(&b)
				}
			}
		}
	}

	n.stats["merges"]++
	if len(inputs) > 1 {
		n.stats["merges of several"]++
	}

	create := func() error { n.disk.folders = append(n.disk.folders, to); return n.model.record(to) }
	return &job{fmt.Sprint("merge into ", to.id),
		slices.Concat([]func() error{create}, n.seals(to), n.replace(n.overlapped(m.Output), to))}
}
