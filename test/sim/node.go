package sim

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// node is a replica and its disk.
type node struct {
	*world
	name     string
	disk     disk
	full     bool   // the disk has no room for a merge
	slow     bool   // it neither merges nor fetches, and seldom gets entries
	lostHead uint64 // the newest segment that was ever lost while it was the head

	// Lost in a crash.
	machine    *state.Machine
	applied    uint64
	list       []*segment // sealed, oldest first
	waiting    []*segment // not sealed yet, oldest first; the last one is active
	parts      map[topic.PartitionID]*part
	seal       *job
	compaction *job
}

// part is what storage knows of a partition.
type part struct {
	low, next topic.Offset
	gone      bool
}

// job is work in steps; between two of them anything may happen.
type job struct {
	name  string
	steps []func() error
}

func (n *node) say(format string, args ...any) { n.world.say(n.name+": "+format, args...) }

// head returns the newest sealed segment, or an empty one.
func (n *node) head() *segment {
	if len(n.list) == 0 {
		return &segment{}
	}
	return n.list[len(n.list)-1]
}

func (n *node) segments() []*segment { return slices.Concat(n.list, n.waiting) }

// follow applies the committed entries that the node lacks, or installs segments if the leader has dropped them.
func (n *node) follow() error {
	if n != n.leader && n.slow && n.r.IntN(8) > 0 {
		return nil
	}

	_, last := n.disk.bounds()
	last = max(last, n.head().point)
	if first, _ := n.leader.disk.bounds(); last+1 < first {
		// A leader with damage has nothing to offer. In raft, a majority has the entries, so another node would.
		if r := n.leader.replica(); r.Complete && len(r.Damaged) == 0 {
			return n.install(n.leader)
		}
	}

	n.disk.log = append(n.disk.log, n.log[last:]...)
	return n.replay(uint64(len(n.log)))
}

// apply is what the state machine's runner does with a committed entry.
func (n *node) apply(e *entry) error {
	n.applied = e.index
	if e.data == nil {
		return nil
	}

	var effects apply.Effects
	if err := n.machine.Apply(e.index, e.data, &effects); err != nil {
		return err
	}

	for _, r := range effects.Results {
		if r.Status == apply.StatusDuplicate {
			n.stats["repeats"]++
		}
	}

	active := n.waiting[len(n.waiting)-1]
	for i := range effects.Appends {
		a := &effects.Appends[i]
		p := n.partOrNew(a.Partition)
		if p.gone || a.Base != p.next {
			return fmt.Errorf("entry %d: batch at %d of partition %d, which ends at %d", e.index, a.Base, a.Partition,
				p.next)
		}
		p.next = a.Base + topic.Offset(a.Count)
		active.add(a)
	}

	for _, c := range effects.Trimmed {
		p := n.partOrNew(c.Partition)
		p.low = max(p.low, c.Low)
	}

	for _, id := range effects.Dropped {
		n.partOrNew(id).gone = true
	}

	if effects.SegmentRotated {
		return n.rotate(e)
	}
	return nil
}

func (n *node) partOrNew(id topic.PartitionID) *part {
	if n.parts[id] == nil {
		n.parts[id] = &part{}
	}
	return n.parts[id]
}

// rotate ends the active segment at a rotation entry.
func (n *node) rotate(e *entry) error {
	s := n.waiting[len(n.waiting)-1]
	s.point, s.term = e.index, e.term
	for chunk := range n.machine.Checkpoint().Chunks() {
		s.chunks = append(s.chunks, slices.Clone(chunk))
	}
	if number := n.machine.View().Segment() - 1; number != s.id.First {
		return fmt.Errorf("entry %d rotates segment %d, active is %v", e.index, number, s.id)
	}
	n.activate(s.id.Last+1, e.index+1)
	return n.model.record(s)
}

// activate begins a segment.
func (n *node) activate(number, from uint64) {
	s := newSegment(plan.ID{First: number, Last: number})
	s.from = from
	n.disk.folders = append(n.disk.folders, s)
	n.waiting = append(n.waiting, s)
}

// runStep does a job's next step and says whether the job is over.
func (n *node) runStep(j *job) (done bool, err error) {
	n.say("%s, %d steps left", j.name, len(j.steps))
	step := j.steps[0]
	j.steps = j.steps[1:]
	err = step()
	return len(j.steps) == 0, err
}

// seals are the steps from closed to durable. The first has no lasting effect on the disk.
func (n *node) seals(s *segment) []func() error {
	nothing := func() error { return nil } // close, fsync, read back: the folder is still without SEALED
	return []func() error{
		nothing,
		func() error { s.mark = written; return nil },
		func() error { s.mark = sealed; n.stats["seals"]++; return nil },
	}
}

// sealStep continues sealing the oldest waiting segment, so sealed segments are a prefix of the log. The raft log is
// dropped only after that.
func (n *node) sealStep() error {
	if n.seal == nil {
		if len(n.waiting) == 1 {
			return nil
		}
		s := n.waiting[0]
		n.seal = &job{fmt.Sprintf("seal %v", s.id), append(n.seals(s),
			func() error { n.waiting = n.waiting[1:]; n.edit(nil, s); return nil },
			func() error { return n.compact(s) })}
	}

	done, err := n.runStep(n.seal)
	if done {
		n.seal = nil
	}
	return err
}

// compact drops the raft entries that a sealed segment replaces.
func (n *node) compact(s *segment) error {
	before, _ := n.disk.bounds()
	n.disk.drop(plan.KeepLog(s.from, s.point, logWindow))
	first, _ := n.disk.bounds()
	switch {
	case first > s.point:
		return fmt.Errorf("the entry of the sealed point %d is gone", s.point)
	case first > 1 && first > before && s.point-first < logWindow:
		return fmt.Errorf("the log begins at %d, less than %d entries below the sealed point %d", first, logWindow,
			s.point)
	}
	return nil
}
