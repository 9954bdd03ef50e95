package raftnode

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// barrierRetry is the pause after a barrier that failed although this node still leads, as during a transfer.
const barrierRetry = 50 * time.Millisecond

// transferTimeMax is longer than raft's sender can take to end a transfer: one request and one back-off.
const transferTimeMax = 30 * time.Second

// ErrStuckTransfer says that a transfer of leadership never ended (hashicorp/raft#696). Only a restart helps.
var ErrStuckTransfer = errors.New("a stuck leadership transfer makes Raft refuse every entry; start the node " +
	"again, nothing is lost")

// Leader returns the source that says which node leads.
func (n *Node) Leader() *leader.Source { return &n.leader }

// IsLeader says whether this node leads, Ready or not. It never waits.
func (n *Node) IsLeader() bool { return n.leader.Get().Self }

// raftLeads is IsLeader, but asks raft itself and not the announced value.
func (n *Node) raftLeads() bool {
	r := n.Running()
	return r != nil && r.State() == raft.Leader
}

// Leads says whether raft leads this term. A leader never replaces its entries, so all that was read from the log since
// its election and before the call belongs to the log of that term.
func (n *Node) Leads(term uint64) bool { return n.raftLeads() && n.Running().CurrentTerm() == term }

// Campaigns says whether raft is a candidate, and has this term.
func (n *Node) Campaigns(term uint64) bool {
	r := n.Running()
	return r != nil && r.State() == raft.Candidate && r.CurrentTerm() == term
}

// Follows says whether raft follows a node in this term.
func (n *Node) Follows(leader string, term uint64) bool {
	r := n.Running()
	if r == nil || r.State() != raft.Follower {
		return false
	}
	_, id := r.LeaderWithID()
	return string(id) == leader && r.CurrentTerm() == term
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
	address, id := r.LeaderWithID()
	if n.raftLeads() {
		l.ID = n.ID()
		l.Term = r.CurrentTerm()
		l.Self = true
		l.Ready = n.readyTerm.Load() == l.Term
	} else if id != "" && string(id) != n.ID() {
		l.ID, l.Term = string(id), r.CurrentTerm()
		_, l.Address, _ = SplitAddress(address)
		n.suspendElections(false)
	}

	n.leader.Set(l)
}

// Run makes this node Ready after each election that it wins, until ctx ends. For that it waits for a barrier, an entry
// that is applied after all earlier ones, and then for prepare. If either fails, that is reported to failed, and both
// are repeated. Run returns nil or ErrStuckTransfer.
func (n *Node) Run(ctx context.Context, prepare func(context.Context) error, failed func(error)) error {
	for l := range n.leader.Changes(ctx) {
		elected := time.Now()
		for l.Self && !l.Ready && n.leader.Get() == l && ctx.Err() == nil {
			err := Await(ctx, n.Raft().Barrier(0))
			if err == nil {
				term, stop := n.leader.While(ctx, l)
				err = prepare(term)
				stop()
			}

			if err == nil {
				n.readyTerm.Store(l.Term)
				n.announce()
			} else if errors.Is(err, raft.ErrLeadershipTransferInProgress) && time.Since(elected) > transferTimeMax {
				return ErrStuckTransfer
			} else if ctx.Err() == nil {
				failed(err)
				tick.Pause(ctx, barrierRetry)
			}
		}
	}
	return nil
}
