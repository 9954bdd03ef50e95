package kafkagroup

import (
	"cmp"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// ConsumerHeartbeatInterval is the longest time between two heartbeats that the coordinator asks for. A member takes
	// up to that long to learn that it must give a partition up.
	ConsumerHeartbeatInterval = 2 * time.Second

	// reconcilingInterval is for a member that has not reached its target. It must leave time for a write, because
	// librdkafka waits only one interval for an answer.
	reconcilingInterval = 500 * time.Millisecond

	// sendsBeforeRevoking is how often a member gets an assignment that it does not confirm, before it can lose a part.
	sendsBeforeRevoking = 2
)

// progress is what only the leader knows about a member of the consumer protocol. Its lists are sorted, and never
// change in place.
type progress struct {
	target        []topic.PartitionID // the partitions that the member should have
	revokingSince time.Time           // when it was told to give partitions up; ignored if it has none to give up
	unsaved       bool                // The member differs from the stored one.

	sent      []topic.PartitionID // its assignment at the time of the last answer
	sends     int                 // how many answers have carried that assignment
	sentAt    int                 // the epoch in the heartbeat that got the first of those answers
	confirmed bool                // The member has reported that assignment as its own.
	using     []topic.PartitionID // those of its partitions that were in its last report
}

// reconcile moves the member of a heartbeat one step towards its target. The member first gives partitions up, and
// only then gets the group's epoch and new partitions.
func (g *consumerGroup) reconcile(h *heartbeat) {
	m := h.member
	switch {
	case h.Generation == JoinEpoch:
		g.release(m, m.mustGiveUp) // A joining member uses no partition.
	case h.behind || m.revoking() || !g.coordinator.rewrites.allows(&m.KafkaMember):
		return
	case slices.ContainsFunc(m.Owned, m.mustGiveUp):
		g.revokeOnceKnown(m, h.Owned)
		return
	}

	if m.Epoch != g.generation {
		m.PreviousEpoch = h.Generation
		m.Epoch = g.generation
		m.unsaved = true
	}
	if len(m.Owned) < len(m.target) {
		g.grant(m)
	}
}

// revokeOnceKnown begins to revoke partitions if the member is certain to have heard of them. Clients report only
// changes, so one that has never heard of a partition would never report that it is gone.
func (g *consumerGroup) revokeOnceKnown(m *member, reported []topic.PartitionID) {
	assignment := m.assignment()
	sent := slices.Equal(m.sent, assignment)

	switch {
	case slices.Equal(reported, assignment) || sent && m.confirmed:
		m.beginRevoking()
	case !sent || m.sends < sendsBeforeRevoking: // The member may still confirm.
	case m.Epoch > m.sentAt: // It has its epoch from an answer that carried the assignment.
		m.beginRevoking()
	default: // All answers may have been lost. A new epoch will show that one has arrived.
		g.raiseEpoch(m)
	}
}

// grant gives a member those partitions of its target that nobody owns.
func (g *consumerGroup) grant(m *member) {
	taken := map[topic.PartitionID]bool{}
	for _, owner := range g.members {
		for _, p := range owner.Owned {
			if contains(m.target, p.ID) {
				taken[p.ID] = true
			}
		}
	}

	owned := slices.Clone(m.Owned)
	for _, id := range m.target {
		if !taken[id] {
			owned = append(owned, groupstate.OwnedPartition{ID: id, Epoch: m.Epoch})
			m.unsaved = true
		}
	}

	slices.SortFunc(owned, func(a, b groupstate.OwnedPartition) int { return cmp.Compare(a.ID, b.ID) })
	m.Owned = owned
}

// release frees the matching partitions of a member. It raises the member's epoch, so that a late commit cannot
// overwrite an offset of the next owner.
func (g *consumerGroup) release(m *member, match func(groupstate.OwnedPartition) bool) {
	if !slices.ContainsFunc(m.Owned, match) {
		return
	}

	m.Owned = slices.DeleteFunc(slices.Clone(m.Owned), match)
	g.raiseEpoch(m)
}

// raiseEpoch gives a member the group's epoch, which rises if the member has it already.
func (g *consumerGroup) raiseEpoch(m *member) {
	g.generation = max(g.generation, m.Epoch+1)
	m.PreviousEpoch = m.Epoch
	m.Epoch = g.generation
	m.unsaved = true
}

// noteReport remembers which of its partitions a member uses, if its heartbeat says so.
func (g *consumerGroup) noteReport(m *member, h *heartbeat) {
	if h.Owned == nil {
		return
	}

	view := g.coordinator.replica.View()
	m.using = nil
	for _, p := range m.Owned {
		_, exists := view.Partition(p.ID)
		if contains(h.Owned, p.ID) || h.OwnsRemoved && !exists {
			m.using = append(m.using, p.ID)
		}
	}
}

// hasRevoked reports whether a member has stopped using all partitions that it was told to give up.
//
// That includes those of a removed topic, or the client would keep its position for a new topic of that name. But for
// those an earlier report will do, because the client may have dropped the topic by itself, or never have found it.
func (g *consumerGroup) hasRevoked(m *member, reported []topic.PartitionID) bool {
	view := g.coordinator.replica.View()
	for _, p := range m.Owned {
		if !p.Revoking {
			continue
		}

		_, exists := view.Partition(p.ID)
		if contains(m.using, p.ID) || exists && reported == nil {
			return false
		}
	}

	return true
}

// answerTo returns the answer to an accepted heartbeat, and notes what the member was told.
func (g *consumerGroup) answerTo(h *heartbeat) ConsumerAnswer {
	m := h.member
	if m == nil {
		return ConsumerAnswer{MemberID: h.ID, Epoch: h.Generation}
	}

	a := ConsumerAnswer{MemberID: m.ID, Epoch: m.Epoch, Interval: ConsumerHeartbeatInterval}
	if g.assigning || !g.reconciled(m) {
		a.Interval = reconcilingInterval
	}
	a.Interval = min(a.Interval, h.SessionTimeout/3)

	assignment := m.assignment()
	if !slices.Equal(assignment, m.sent) {
		m.sent = assignment
		m.sends = 0
		m.sentAt = h.Generation
		m.confirmed = false
	}
	if h.Owned != nil {
		m.confirmed = slices.Equal(h.Owned, assignment)
	}

	// Any answer can be lost, so the assignment is repeated until the member confirms it. A client sends all fields
	// when it is in doubt.
	allFields := h.RebalanceTimeoutMs >= 0 && h.Owned != nil && (h.Names != nil || h.Regex != nil)
	if !m.confirmed || m.sends == 0 || m.revoking() || allFields {
		a.Assignment = assignment
		m.sends++
	}

	return a
}

// reconciled reports whether a member has the group's epoch and exactly its target.
func (g *consumerGroup) reconciled(m *member) bool {
	return !m.Away && m.Epoch == g.generation && !m.revoking() && slices.Equal(m.assignment(), m.target)
}

// assignment returns the partitions that the member may use. It is never nil.
func (m *member) assignment() []topic.PartitionID {
	ids := make([]topic.PartitionID, 0, len(m.Owned))
	for _, p := range m.Owned {
		if !p.Revoking {
			ids = append(ids, p.ID)
		}
	}

	return ids
}

// beginRevoking marks the partitions outside the member's target, and starts its rebalance timeout.
func (m *member) beginRevoking() {
	m.Owned = slices.Clone(m.Owned)
	for i, p := range m.Owned {
		m.Owned[i].Revoking = m.mustGiveUp(p)
	}

	m.revokingSince = time.Now()
	m.unsaved = true
}

func (m *member) mustGiveUp(p groupstate.OwnedPartition) bool {
	return p.Revoking || !contains(m.target, p.ID)
}

func (m *member) revoking() bool { return slices.ContainsFunc(m.Owned, isRevoking) }

func isRevoking(p groupstate.OwnedPartition) bool { return p.Revoking }

func (m *member) ownsAll(ids []topic.PartitionID) bool {
	for _, id := range ids {
		if _, ok := m.Owns(id); !ok {
			return false
		}
	}

	return true
}

func contains(sorted []topic.PartitionID, id topic.PartitionID) bool {
	_, found := slices.BinarySearch(sorted, id)
	return found
}
