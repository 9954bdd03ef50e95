package divergence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	compareEvery  = time.Second
	answerTimeout = time.Second
)

// ErrConflict says that voters have applied different entries, and that no majority of them agrees.
var ErrConflict = errors.New("the nodes have applied different entries, and no majority agrees; see " +
	"docs/runbooks/divergence.md")

// Options of a Detector.
type Options struct {
	Node      *raftnode.Node
	Links     *peer.Links
	View      func() *state.View
	History   *History
	Conflicts prometheus.Counter // counts comparisons that have found a difference
	Logger    *slog.Logger

	// Outvoted is called when a majority of the voters has another history. It must end this node.
	Outvoted func(why string)
}

// Detector compares this node with the voters. Its methods may be used by many goroutines.
type Detector struct {
	options Options
	voters  voterLinks
	wake    chan struct{} // cap 1

	conflict atomic.Pointer[error] // nil unless nodes differ and no majority agrees with this one
	compared atomic.Uint64         // this node's last entry at the last comparison that a voter has answered
	differs  atomic.Bool           // the current difference has been logged
}

// New makes a detector.
func New(o Options) *Detector {
	return &Detector{options: o, voters: voterLinks{links: o.Links}, wake: make(chan struct{}, 1)}
}

// Run compares until ctx ends.
func (d *Detector) Run(ctx context.Context) {
	defer d.voters.work.Wait()
	for ctx.Err() == nil {
		d.compare(ctx)
		select {
		case <-time.After(tick.UntilMultiple(compareEvery)):
		case <-d.wake:
		case <-ctx.Done():
		}
	}
}

// Conflict returns an error that wraps ErrConflict while that holds. A nil Detector is that of a single node.
func (d *Detector) Conflict() error {
	if d == nil {
		return nil
	}
	if err := d.conflict.Load(); err != nil {
		return *err
	}
	return nil
}

// CheckInstall says why this node must not take the leader's segments yet, or returns nil. An install would erase the
// evidence, and perhaps the only copy of acknowledged records.
func (d *Detector) CheckInstall() error {
	if d == nil {
		return nil
	}
	if d.compared.Load() < d.options.View().Applied() {
		tick.Wake(d.wake)
		return errors.New(raftlog.Comparing)
	}
	return d.Conflict()
}

// question builds the request for the hash chain at this node's last entry, and at the end of its last segment.
func (d *Detector) question() *protocol.ChainGet {
	own := d.options.History.at(math.MaxUint64)
	view := d.options.View()
	return &protocol.ChainGet{Index: own.index, Chain: uint64(own.chain), Segment: view.Segment() - 1}
}

// answer returns this node's hash chain at the entry and the segment that q names.
func (d *Detector) answer(q *protocol.ChainGet) protocol.ChainAt {
	p := d.options.History.at(q.Index)
	return protocol.ChainAt{Index: p.index, Chain: uint64(p.chain),
		SegmentChain: uint64(d.options.View().ChainOfSegment(q.Segment))}
}

// compare asks the voters for their hash chains once. If one differs from this node's, judge decides who is right.
func (d *Detector) compare(ctx context.Context) {
	q := d.question()
	if q.Index == 0 {
		return // nothing is applied yet
	}

	voters := d.options.Node.Voters()
	others := raftnode.Without(voters, d.options.Node.ID())

	// Always ask the leader: after a long absence, all voters that this node knows may have been replaced.
	if l := d.options.Node.Leader().Get().Remote(); l.ID != "" {
		leader := raft.Server{ID: raft.ServerID(l.ID), Address: raftnode.Address(l.ID, l.Address)}
		others = append(raftnode.Without(others, l.ID), leader)
	}

	answers := d.voters.ask(ctx, others, q)
	answered := len(answers) > 0
	majorityAnswered := len(answers)+1 > len(voters)/2
	switch at, differs := d.firstDifference(q, answers); {
	case differs && at.Index == 0:
		// The difference is at the end of a segment, for which all answers are comparable already.
		d.judge(len(voters), at, answers)
	case differs:
		// Nodes that lag have answered for different entries. Ask them all about the same one.
		d.judge(len(voters), at, d.voters.ask(ctx, others, at))
	case majorityAnswered: // a conflict does not end just because the other nodes are silent
		d.conflict.Store(nil)
		d.differs.Store(false)
	}

	if answered {
		d.compared.Store(q.Index)
	}
}

// firstDifference returns the question for the earliest place at which an answer differs from this node: the end of a
// segment, or else an entry.
func (d *Detector) firstDifference(q *protocol.ChainGet, answers map[string]protocol.ChainAt) (
	at *protocol.ChainGet, differs bool) {
	for _, a := range answers {
		own := d.answer(&protocol.ChainGet{Index: a.Index, Segment: q.Segment})

		// A zero means that a node does not know its chain at that place.
		segmentDiffers := a.SegmentChain != 0 && own.SegmentChain != 0 && a.SegmentChain != own.SegmentChain
		entryDiffers := a.Index != 0 && a.Index == own.Index && a.Chain != own.Chain
		switch {
		case segmentDiffers:
			return &protocol.ChainGet{Segment: q.Segment}, true
		case entryDiffers && (at == nil || a.Index < at.Index):
			at = &protocol.ChainGet{Index: own.Index, Chain: own.Chain}
		}
	}
	return at, at != nil
}

// judge groups the nodes by their chain, the running hash of the applied entries, at the entry or segment that at
// names. If a majority of the voters agrees with this node, the difference is only reported. If a majority agrees on
// another chain, this node ends. Without a majority the conflict stays, and the leader refuses writes.
func (d *Detector) judge(voters int, at *protocol.ChainGet, answers map[string]protocol.ChainAt) {
	place := fmt.Sprint("entry ", at.Index)
	valueOf := func(a protocol.ChainAt) uint64 { return a.Chain }
	if at.Index == 0 {
		place = fmt.Sprint("segment ", at.Segment)
		valueOf = func(a protocol.ChainAt) uint64 { return a.SegmentChain }
	}

	self := d.options.Node.ID()
	own := d.answer(at)
	if raftnode.Contains(d.options.Node.Voters(), self) {
		answers[self] = own
	}

	// A node that does not know its chain at that place is on no side.
	sides := map[uint64][]string{}
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if a := answers[node]; valueOf(a) != 0 && (at.Index == 0 || a.Index == at.Index) {
			sides[valueOf(a)] = append(sides[valueOf(a)], node)
		}
	}

	conflict := new(fmt.Errorf("%w; up to %s these sets of nodes differ: %v", ErrConflict, place,
		slices.SortedFunc(maps.Values(sides), slices.Compare)))
	for value, nodes := range sides {
		switch {
		case len(nodes) <= voters/2: // a minority decides nothing
		case value == valueOf(own):
			conflict = nil
		case valueOf(own) != 0:
			// Deferred, so that the conflict is stored and logged before the node ends.
			defer d.options.Outvoted(fmt.Sprintf("up to %s, %s agree on other entries", place, strings.Join(nodes, " and ")))
		}
	}

	d.conflict.Store(conflict)
	d.report("place", place, "groups", fmt.Sprint(slices.Collect(maps.Values(sides))))
}

// report raises the alarm, once for as long as a difference lasts.
func (d *Detector) report(details ...any) {
	d.options.Conflicts.Inc()
	if !d.differs.Swap(true) {
		d.options.Logger.Error("nodes have applied different entries; see docs/runbooks/divergence.md", details...)
	}
}
