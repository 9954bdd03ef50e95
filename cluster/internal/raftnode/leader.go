package raftnode

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// barrierRetry is the pause after a barrier that failed although this node still leads, as during a transfer.
const barrierRetry = 50 * time.Millisecond

// Leader is the source for who leads.
func (n *Node) Leader() *leader.Source { return &n.leader }

// IsLeader says whether this node leads, Ready or not. It never waits.
func (n *Node) IsLeader() bool { return n.leader.Get().Self }

// raftLeads asks raft itself.
func (n *Node) raftLeads() bool {
	r := n.Running()
	return r != nil && r.State() == raft.Leader
}

// observe makes raft announce each change. It does so in the observer's filter, which raft calls before it goes on: a
// channel could drop a change or deliver it late.
func (n *Node) observe() {
	n.Running().RegisterObserver(raft.NewObserver(nil, false, func(*raft.Observation) bool {
		n.announce()
		return false
	}))
	n.announce()
}

// announce copies raft's state to the source.
func (n *Node) announce() {
	n.announcing.Lock()
	defer n.announcing.Unlock()
	r := n.Running()
	var l leader.Info
	if address, id := r.LeaderWithID(); n.raftLeads() {
		l.ID, l.Term, l.Self = n.ID(), r.CurrentTerm(), true
		l.Ready = n.readyTerm.Load() == l.Term
	} else if id != "" && string(id) != n.ID() {
		l.ID, l.Term = string(id), r.CurrentTerm()
		_, l.Address, _ = SplitAddress(address)
		n.suspendElections(false)
	}
	n.leader.Set(l)
}

// Run makes this node Ready after each election that it wins, until ctx ends: it waits for a barrier, an entry that is
// applied after all earlier ones. failed gets the errors of barriers.
func (n *Node) Run(ctx context.Context, failed func(error)) {
	for l := range n.leader.Changes(ctx) {
		for l.Self && !l.Ready && n.leader.Get() == l && ctx.Err() == nil {
			if err := Await(ctx, n.Raft().Barrier(0)); err == nil {
				n.readyTerm.Store(l.Term)
				n.announce()
			} else if ctx.Err() == nil {
				failed(err)
				tick.Pause(ctx, barrierRetry)
			}
		}
	}
}
