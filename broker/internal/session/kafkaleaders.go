package session

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	kafkaLeadersEvery = 250 * time.Millisecond // between two comparisons of the brokers with the state
	kafkaLeadersWait  = 2 * time.Second        // covers the second for which the state may refuse a change
)

// RecordKafkaLeaders keeps memberstate.KafkaLeaders current until ctx ends, so that the leader epoch rises whenever a
// partition gets another leader. Only the leader runs it.
func (n *Node) RecordKafkaLeaders(ctx context.Context) {
	for range tick.NowAndEvery(ctx, kafkaLeadersEvery) {
		view := n.Replica.View()
		offline := view.KafkaNodes()
		if len(offline) < 2 || !view.Has(feature.KafkaLeaders) {
			continue
		}

		for b, lost := range n.kafkaBrokers {
			if !lost {
				offline = slices.DeleteFunc(offline, func(node string) bool { return node == b.Node })
			}
		}

		cmd := &memberstate.SetKafkaLeaders{Leader: n.ID, Offline: offline}
		if !view.KafkaLeaders().Matches(cmd) {
			_, _, _ = n.Replica.ProposeAndWait(ctx, state.Encode(cmd)) // The next round repeats it after a failure.
		}
	}
}

// KafkaLeaders returns the leader epoch of all partitions, and what it stands for. Every caller may know both.
func (a *Access) KafkaLeaders() (timeline.Epoch, *memberstate.KafkaLeaders) {
	view := a.caller.Node.Replica.View()
	return view.KafkaLeaderEpoch(), view.KafkaLeaders()
}

// AwaitElectionEpoch waits until the leader epoch has risen for the leader that this node knows, for at most two
// seconds. Some clients ignore a new leader that comes with the old epoch.
func (a *Access) AwaitElectionEpoch() {
	a.awaitKafkaLeaders(func(recorded *memberstate.KafkaLeaders) bool {
		_, leader := a.Nodes()
		return recorded.Leader == "" || recorded.Leader == leader
	})
}

// AwaitReassignmentEpoch waits until the leader epoch has risen for the reassignments that this node has applied, for
// at most two seconds.
func (a *Access) AwaitReassignmentEpoch() {
	a.awaitKafkaLeaders(func(recorded *memberstate.KafkaLeaders) bool { return !recorded.Stale })
}

func (a *Access) awaitKafkaLeaders(isCurrent func(*memberstate.KafkaLeaders) bool) {
	ctx, cancel := context.WithTimeout(a.caller.ctx, kafkaLeadersWait)
	defer cancel()

	replica := a.caller.Node.Replica
	var next uint64
	for view := replica.View(); !isCurrent(view.KafkaLeaders()); view = replica.View() {
		// A view counts only commands. The entry after it may be one of Raft's own, and applied already.
		next = max(next, view.Applied()) + 1
		if replica.WaitApplied(ctx, next) != nil || ctx.Err() != nil {
			return
		}
	}
}
