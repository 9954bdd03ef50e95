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
	"github.com/waxwing-mq/waxwing/internal/state"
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
	Conflicts prometheus.Counter // of comparisons that have found a difference
	Logger    *slog.Logger

	// Outvoted must end this node. A majority of the voters has another history.
	Outvoted func(why string)
}

// Detector compares this node with the voters. Its methods may be used by many goroutines.
type Detector struct {
	options Options
	voters  voterLinks
	wake    chan struct{} // cap 1

	conflict atomic.Pointer[error] // of the last comparison; nil = none, or a majority is on this node's side
	compared atomic.Uint64         // this node's last entry at the last comparison that a voter has answered
	differs  atomic.Bool           // a difference was logged, and no comparison was without one since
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
		case <-time.After(compareEvery):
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

// question asks for the chain at this node's last entry, and at the end of its last segment.
func (d *Detector) question() *protocol.ChainGet {
	own := d.options.History.at(math.MaxUint64)
	view := d.options.View()
	return &protocol.ChainGet{Index: own.index, Chain: uint64(own.chain), Segment: view.Segment() - 1}
}

// answer is what this node has at the places of a question.
func (d *Detector) answer(q *protocol.ChainGet) protocol.ChainAt {
	p := d.options.History.at(q.Index)
	return protocol.ChainAt{Index: p.index, Chain: uint64(p.chain),
		SegmentChain: uint64(d.options.View().ChainOfSegment(q.Segment))}
}

// compare makes one comparison with all voters.
func (d *Detector) compare(ctx context.Context) {
	q := d.question()
	if q.Index == 0 {
		return
	}

	voters := d.options.Node.Voters()
	others := raftnode.Without(voters, d.options.Node.ID())
	if l := d.options.Node.Leader().Get().Remote(); l.ID != "" { // after a long absence, no known voter may be left
		leader := raft.Server{ID: raft.ServerID(l.ID), Address: raftnode.Address(l.ID, l.Address)}
		others = append(raftnode.Without(others, l.ID), leader)
	}

	answers := d.voters.ask(ctx, others, q)
	answered := len(answers) > 0
	unopposed := len(answers)+1 > len(voters)/2
	switch at, differs := d.firstDifference(q, answers); {
	case differs && at.Index == 0:
		d.judge(len(voters), at, answers)
	case differs:
		d.judge(len(voters), at, d.voters.ask(ctx, others, at)) // all at the same entry, so that they can agree
	case unopposed: // silence ends no conflict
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
		switch {
		case a.SegmentChain != 0 && own.SegmentChain != 0 && a.SegmentChain != own.SegmentChain:
			return &protocol.ChainGet{Segment: q.Segment}, true
		case a.Index != 0 && a.Index == own.Index && a.Chain != own.Chain && (at == nil || a.Index < at.Index):
			at = &protocol.ChainGet{Index: own.Index, Chain: own.Chain}
		}
	}
	return at, at != nil
}

// judge counts which of so many voters agree at a place.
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

	sides := map[uint64][]string{}
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if a := answers[node]; valueOf(a) != 0 && (at.Index == 0 || a.Index == at.Index) {
			sides[valueOf(a)] = append(sides[valueOf(a)], node)
		}
	}

	conflict := new(fmt.Errorf("%w; up to %s these groups differ: %v", ErrConflict, place,
		slices.SortedFunc(maps.Values(sides), slices.Compare)))
	for value, nodes := range sides {
		switch {
		case len(nodes) <= voters/2:
		case value == valueOf(own):
			conflict = nil
		case valueOf(own) != 0:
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
