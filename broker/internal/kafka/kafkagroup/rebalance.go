package kafkagroup

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// rebalance makes all members join again. In the consumer protocol, it asks for new targets instead.
func (g *group) rebalance(reason string) {
	if g.phase == PreparingRebalance {
		return
	}

	g.coordinator.logger.Debug("Kafka group rebalances", "group", g.name, "generation", g.generation, "reason", reason)
	if g.consumers != nil {
		g.consumers.membersChanged = true
		return
	}

	for _, m := range g.members {
		m.reply(answer{err: ErrRebalancing})
		if g.phase == CompletingRebalance {
			m.Assignment = nil
		}
	}
	g.enter(PreparingRebalance)
}

// enter begins a phase of a rebalance. It may last for the longest rebalance timeout of any member.
func (g *group) enter(p Phase) {
	var timeoutMs uint32
	for _, m := range g.members {
		timeoutMs = max(timeoutMs, m.RebalanceTimeoutMs)
	}
	g.phase, g.deadline = p, time.Now().Add(millis(timeoutMs))
}

// advance begins the next generation once all members have joined, and answers their joins. After the deadline it stops
// waiting for static members, which get an assignment based on their last metadata. Late dynamic members are removed by
// expireMembers.
func (g *group) advance(ctx context.Context) {
	if len(g.members) > 0 && time.Now().Before(g.notBefore) {
		return // The first rebalance is still waiting for more members.
	}

	g.notBefore = time.Time{}
	late := !time.Now().Before(g.deadline)

	// A member has joined if its request is waiting for the answer. A static member is one with an instance id.
	awaited := func(m *member) bool { return m.waiting == nil && (!late || m.InstanceID == "") }
	if g.phase != PreparingRebalance || slices.ContainsFunc(g.members, awaited) {
		return
	}

	if i := slices.IndexFunc(g.members, func(m *member) bool { return m.waiting != nil }); i >= 0 {
		g.members[0], g.members[i] = g.members[i], g.members[0] // only a member that has joined can lead
	} else if len(g.members) > 0 {
		// Only absent static members are left, so nobody could assign. Wait for another period. The added delay keeps the
		// loop from spinning if a client has chosen a timeout of 1 ms.
		g.enter(PreparingRebalance)
		g.deadline = g.deadline.Add(retryDelay)
		return
	}

	stored, exists := g.stored()
	if exists {
		// A write from an earlier term may have been applied after load.
		g.generation = max(g.generation, stored.Generation)
	}

	g.generation++
	g.protocol = g.vote()
	if len(g.members) == 0 {
		if exists {
			if err := g.store(ctx, g.snapshot(), stored.CreatedBy); err != nil {
				return // The loop tries again after retryDelay.
			}
		}
		g.phase = Empty
		return
	}

	g.enter(CompletingRebalance)
	for _, m := range g.members {
		m.reply(g.joinAnswer(m))
	}
}

// vote returns the protocol that most members prefer, among those that all support.
func (g *group) vote() (winner string) {
	if len(g.members) == 0 {
		return ""
	}

	common := map[string]bool{}
	votes := map[string]int{}
	for _, p := range g.members[0].Protocols {
		common[p.Name] = g.allSupport(p.Name, nil)
	}

	for _, m := range g.members {
		if i := slices.IndexFunc(m.Protocols, func(p groupstate.KafkaProtocol) bool { return common[p.Name] }); i >= 0 {
			name := m.Protocols[i].Name
			votes[name]++
			if votes[name] > votes[winner] {
				winner = name
			}
		}
	}

	return winner
}

func (g *group) allSupport(protocol string, except *member) bool {
	return !slices.ContainsFunc(g.members, func(m *member) bool {
		_, ok := m.Metadata(protocol)
		return !ok && m != except
	})
}

func (g *group) answerFor(m *member) (a answer) {
	a.Generation = g.generation
	a.ProtocolType = g.protocolType
	a.Protocol = g.protocol
	a.MemberID = m.ID
	a.LeaderID = g.members[0].ID
	a.Assignment = m.Assignment
	return a
}

// joinAnswer is the answer to a member's join. Only the group leader gets the list of members.
func (g *group) joinAnswer(m *member) answer {
	a := g.answerFor(m)
	if m == g.members[0] {
		a.KafkaGeneration = g.snapshot()
	}
	return a
}

// Sync asks for a member's assignment.
type Sync struct {
	MemberRef
	ProtocolType, Protocol string            // not checked if empty
	Assignments            map[string][]byte // from the group leader, by member id
}

// Sync waits until the leader's assignments are stored.
func (c *Coordinator) Sync(ctx context.Context, name topic.Name, s Sync) (Membership, error) {
	waiting := make(chan answer, 1)
	if err := c.do(name, func(ctx context.Context, g *group) error { return g.sync(ctx, s, waiting) }); err != nil {
		return Membership{}, err
	}
	return c.await(ctx, name, waiting)
}

// sync handles a Sync in the group's loop. Members wait until the group leader's Sync brings the assignments.
func (g *group) sync(ctx context.Context, s Sync, waiting chan answer) error {
	m, err := g.current(s.MemberRef)
	switch {
	case err != nil:
		return err
	case s.ProtocolType != "" && s.ProtocolType != g.protocolType || s.Protocol != "" && s.Protocol != g.protocol:
		return ErrProtocol
	case g.phase == PreparingRebalance:
		return ErrRebalancing
	case g.phase == Stable: // The group leader was faster.
		waiting <- g.answerFor(m)
		return nil
	}

	m.wait(waiting)
	if m != g.members[0] {
		return nil
	}
	if err = g.assign(ctx, s); err != nil {
		g.rebalance("the assignments were not stored")
	}
	return err
}

// assign stores the generation, and then hands out its assignments.
func (g *group) assign(ctx context.Context, s Sync) error {
	next := g.snapshot()
	for i := range next.Members {
		m := &next.Members[i]
		m.Assignment = s.Assignments[m.ID]
		if len(m.Assignment) > groupstate.KafkaMemberBytesMax {
			return limitReached(groupstate.KafkaMemberBytesMax, "bytes in the assignment of a member")
		}
	}

	if next.Bytes() > generationBytesMax {
		return limitReached(generationBytesMax, "bytes for the members and assignments of a group")
	}
	if err := checkAssignedNames(&next); err != nil {
		return err
	}

	view := g.coordinator.replica.View() // A topic that is replaced during the write must count as replaced.
	if err := g.store(ctx, next, s.Principal); err != nil {
		return err
	}

	g.phase = Stable
	for _, m := range g.members {
		m.Assignment = bytes.Clone(s.Assignments[m.ID])
		if g.protocolType == groupstate.ConsumerProtocol { // The assignments of other protocols only look like names.
			m.held = m.held.after(m.Assignment, view, g.checkedMs)
		}
		m.reply(g.answerFor(m))
	}
	g.noteHeldTopics(view)

	return nil
}
