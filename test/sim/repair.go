package sim

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/storage/plan"
)

// damage damages or loses an old segment. It hits only one node of a schedule, so the others have intact copies.
func (n *node) damage() error {
	if len(n.list) <= 2 || n.harmed != nil && n.harmed != n {
		return nil
	}

	n.harmed = n
	s := n.list[n.r.IntN(len(n.list)-2)]
	if n.r.IntN(2) == 0 {
		n.say("segment %v is damaged", s.id)
		s.damaged = true
		return nil
	}

	n.say("segment %v is lost", s.id)
	n.disk.remove(s)
	return n.crash()
}

// fetch copies segments of the node. ok is false if one is damaged.
func (n *node) fetch(ids ...plan.ID) (list []*segment, ok bool) {
	for _, s := range n.sealed(ids...) {
		if s.damaged {
			return nil, false
		}
		list = append(list, new(*s))
	}
	return list, true
}

// findRepair looks for segments of other nodes that this one needs.
func (n *node) findRepair(r *plan.Replica) *job {
	if _, lacking := r.Pending(); len(lacking)+len(r.Damaged) == 0 {
		return nil
	}

	var jobs []*job
	for _, inputs := range []bool{false, true} {
		for _, other := range n.nodes {
			for _, ids := range r.Repairs(other.replica().Sealed, inputs) {
				old := n.overlapped(ids...)
				if add, ok := other.fetch(ids...); ok && n.mayReplace(old, add) {
					jobs = append(jobs, &job{fmt.Sprint("fetch ", ids, " from ", other.name), n.replace(old, add...)})
				}
			}
		}
		if len(jobs) > 0 {
			n.stats[map[bool]string{false: "fetched outputs", true: "fetched inputs"}[inputs]]++
			return jobs[n.r.IntN(len(jobs))]
		}
	}

	return nil
}

// mayReplace reports whether add has the readable records of old, and the checkpoints that a start may need.
func (n *node) mayReplace(old, add []*segment) bool {
	for _, s := range old {
		for id, e := range s.extents {
			if low := max(n.low(id), e.base); low < e.next && covered(add, id, low, e.next) != nil {
				return false
			}
		}
	}
	last := add[len(add)-1]
	return last.chunks != nil || last.id.Last <= plan.Old(n.head().id.Last)
}

// install replaces the segments by those of the leader, and empties the raft log. The old folders are still there.
func (n *node) install(leader *node) error {
	add, _ := leader.fetch(leader.replica().Sealed...)
	n.say("installs up to %v", leader.head().id)
	n.stats["installs"]++
	n.edit(n.list, add...)
	n.disk.manifest.installed = n.head().id.Last
	n.disk.log = nil
	return n.start()
}
