package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
)

// These sizes are small, so that a few hundred entries simulate a long run.
const (
	segmentBytes = 12_000
	logWindow    = 6
)

// Stats counts what a schedule did, by name, so that a test can see that it did something.
type Stats map[string]int

// world is three nodes, their committed log, and the model beside them.
type world struct {
	r      *rand.Rand
	trace  []string
	stats  Stats
	model  *model
	log    []entry // all committed entries, from index 1
	nodes  []*node
	leader *node // has applied the whole log
	harmed *node // the only node that may have damaged or lost segments; nil = none
	nowMs  int64
	term   uint64
	ending bool // no fault is drawn any more
}

// Run simulates a number of steps. The error names the broken invariant, and the trace lists the steps before it.
func Run(seed uint64, steps int) (stats Stats, trace []string, err error) {
	w := &world{r: rand.New(rand.NewPCG(seed, 0)), stats: Stats{}, model: newModel(), nowMs: 1_000_000, term: 1}
	for i := range 3 {
		w.leader = &node{world: w, name: fmt.Sprint("n", i+1)}
		w.nodes = append(w.nodes, w.leader)
		err = errors.Join(err, w.leader.start())
	}

	for n := 0; n < steps && err == nil; n++ {
		err = w.step()
	}

	if err == nil {
		err = w.finish()
	}
	return w.stats, w.trace, err
}

// finish ends the faults and lets all work finish. Then every node must have exactly the segments of the layout.
func (w *world) finish() (err error) {
	w.ending = true
	for before, limit := -1, len(w.trace)+10_000; before < len(w.trace) && err == nil; {
		if before = len(w.trace); before > limit {
			return errors.New("the work never ends")
		}
		for _, n := range w.nodes {
			n.full, n.slow = false, false
			err = errors.Join(err, n.follow(), n.sealStep(), n.compactionStep(), w.proposeMerge())
		}
	}

	w.harmed = nil
	want := w.model.truth.View().Layout().Segments
	for _, n := range w.nodes {
		if r := n.replica(); !slices.Equal(r.Sealed, want) || len(r.Damaged) > 0 || !r.Complete {
			err = errors.Join(err, fmt.Errorf("%s ends with %v, damaged %v; want %v", n.name, r.Sealed, r.Damaged, want))
		}
		err = errors.Join(err, n.check("at the end"))
	}
	return err
}

func (w *world) say(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf(format, args...))
}

// step does one thing.
func (w *world) step() error {
	n := w.nodes[w.r.IntN(len(w.nodes))]
	switch x := w.r.IntN(200); {
	case x < 60:
		return w.propose()
	case x < 75:
		return w.proposeMerge()
	case x < 87:
		return n.follow()
	case x < 137:
		return n.sealStep()
	case x < 185:
		return n.compactionStep()
	case x < 187:
		n.full, n.slow = w.r.IntN(3) == 0, w.r.IntN(2) == 0
		n.say("full: %t, slow: %t", n.full, n.slow)
		return nil
	case x < 190:
		return n.damage()
	case x < 192:
		return w.elect(n)
	case x < 195:
		return n.check("in between")
	}

	return n.crash()
}

// elect makes a node the leader, if it can catch up.
func (w *world) elect(n *node) error {
	if err := n.follow(); err != nil || n.applied < uint64(len(w.log)) {
		return err
	}
	n.say("leads")
	w.leader = n
	w.term++
	w.log = append(w.log, entry{index: n.applied + 1, term: w.term}) // raft's own, of the new term
	return n.follow()
}

// propose commits random commands.
func (w *world) propose() error {
	var cmds []command
	for range 1 + w.r.IntN(3) {
		c := w.model.draw(w.r)
		if len(cmds) > 0 && (c.publish == nil || cmds[0].publish == nil) {
			break // it may change the objects of the remaining commands
		}
		cmds = append(cmds, c)
	}
	return w.commit(distinct(cmds)...)
}

// commit appends an entry, which the leader applies. The power may fail before it is durable, or before it is applied.
func (w *world) commit(cmds ...command) error {
	w.nowMs += w.r.Int64N(50)
	e := entry{index: uint64(len(w.log)) + 1, term: w.term, data: state.AppendEntryHeader(nil, w.nowMs)}
	for _, c := range cmds {
		w.say("entry %d: %s", e.index, c.what)
		e.data = state.AppendCommand(e.data, c.bytes)
	}

	if w.fault(60) {
		w.say("the power fails before entry %d is durable", e.index)
		return w.leader.crash()
	}

	w.log = append(w.log, e)
	if err := w.model.apply(&e, cmds); err != nil {
		return err
	}

	if w.fault(60) {
		w.say("the power fails before entry %d is applied", e.index)
		w.leader.disk.log = append(w.leader.disk.log, e)
		return errors.Join(w.leader.crash(), w.leader.follow())
	}
	return w.leader.follow()
}

// fault is true once in n calls.
func (w *world) fault(n int) bool { return !w.ending && w.r.IntN(n) == 0 }

// distinct keeps the first command of each producer and partition: the next one's sequence would follow from it.
func distinct(cmds []command) []command {
	seen := map[sender]bool{}
	return slices.DeleteFunc(cmds, func(c command) bool {
		if c.publish == nil {
			return false
		}
		key := sender{c.publish.Producer[0], c.publish.Batches[0].Partition}
		defer func() { seen[key] = true }()
		return seen[key]
	})
}
