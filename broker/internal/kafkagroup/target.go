package kafkagroup

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafkagroup/assignor"
)

// restFactor limits the CPU time of a group while topics keep changing: after it has computed its targets, it rests
// this many times as long.
const restFactor = 10

// updateTargets computes the targets again if members, topics or rights may have changed. It raises the group's epoch
// if the members or the targets have.
func (g *consumerGroup) updateTargets() {
	view := g.coordinator.replica.View()
	began := time.Now()
	outdated := g.assigning || g.recheck || view.Generation() != g.topicsVersion || g.searching(view)
	if !g.membersChanged && (!outdated || began.Before(g.restUntil)) {
		return
	}

	g.advanceSearches(view)
	topics, complete := g.subscribedTopics(view)

	changed := g.membersChanged
	g.protocol = g.chooseAssignor()
	if complete {
		input := make([]assignor.Member, len(g.members))
		for i, m := range g.members {
			input[i] = assignor.Member{ID: m.ID, InstanceID: m.InstanceID, Topics: topics[i], Owned: m.target}
		}

		for i, target := range assignor.Assign(g.protocol, input) {
			changed = changed || !slices.Equal(target, g.members[i].target)
			g.members[i].target = target
		}
	}
	if changed {
		g.generation++
	}

	g.assigning = slices.ContainsFunc(g.members, g.unresolved)
	g.membersChanged = false
	g.recheck = false
	g.topicsVersion = view.Generation()
	g.restUntil = time.Now().Add(restFactor * time.Since(began))
}

// chooseAssignor returns the assignor that most members ask for. A tie must not depend on the order of the members,
// because that differs after a failover.
func (g *consumerGroup) chooseAssignor() string {
	votes := map[string]int{}
	for _, m := range g.members {
		votes[m.Assignor]++
	}

	if votes[assignor.Range] > votes[assignor.Uniform] {
		return assignor.Range
	}
	return assignor.Uniform
}
