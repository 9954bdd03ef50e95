package kafkagroup

import (
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CommitOrder lets the commits of one identity count in the order of their arrival. A quota can delay a commit so long
// that its client gives up, and commits later offsets over another connection. The delayed commit must not undo those.
//
// The zero value is ready. It is safe for concurrent use, and keeps nothing for a group without open commits.
type CommitOrder struct {
	mu      sync.Mutex
	arrived uint64                  // Guarded by mu. It counts the commits.
	groups  map[string]*openCommits // Guarded by mu.
}

// openCommits describes the commits of a group that have not ended.
type openCommits struct {
	count  int
	stored map[topic.PartitionID]uint64 // the arrival of the last commit that was stored while another one was open
}

// CommitTurn is the place of one commit in a CommitOrder.
type CommitTurn struct {
	order   *CommitOrder
	group   string
	open    *openCommits
	arrival uint64
}

// Arrive gives a commit its place. The caller must call End.
func (o *CommitOrder) Arrive(group string) CommitTurn {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.groups == nil {
		o.groups = map[string]*openCommits{}
	}

	open := o.groups[group]
	if open == nil {
		open = &openCommits{stored: map[topic.PartitionID]uint64{}}
		o.groups[group] = open
	}

	open.count++
	o.arrived++
	return CommitTurn{order: o, group: group, open: open, arrival: o.arrived}
}

// NotOvertaken returns the offsets in whose partitions no later commit has been stored.
func (t CommitTurn) NotOvertaken(offsets []groupstate.CommittedOffset) []groupstate.CommittedOffset {
	t.order.mu.Lock()
	defer t.order.mu.Unlock()

	isOvertaken := func(o groupstate.CommittedOffset) bool { return t.open.stored[o.Partition] > t.arrival }
	if !slices.ContainsFunc(offsets, isOvertaken) {
		return offsets
	}
	return slices.DeleteFunc(slices.Clone(offsets), isOvertaken)
}

// Stored notes that offsets of this commit have been stored.
func (t CommitTurn) Stored(offsets []groupstate.CommittedOffset) {
	t.order.mu.Lock()
	defer t.order.mu.Unlock()

	if t.open.count == 1 { // There is no commit that this one could have overtaken.
		return
	}
	for _, o := range offsets {
		t.open.stored[o.Partition] = max(t.open.stored[o.Partition], t.arrival)
	}
}

// End ends the commit, whether or not it was stored.
func (t CommitTurn) End() {
	t.order.mu.Lock()
	defer t.order.mu.Unlock()

	t.open.count--
	if t.open.count == 0 {
		delete(t.order.groups, t.group)
	}
}
