package kafkagroup

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// MemberRef is how a request names its member.
type MemberRef struct {
	Principal  string // the identity of the connection
	Chain      []byte // the certificates of the connection
	ID         string
	InstanceID string
	Generation int
}

// Membership is what a member learns from a join or a sync.
type Membership struct {
	groupstate.KafkaGeneration // Members is set only for the group leader, after a join.
	MemberID, LeaderID         string
	Assignment                 []byte
	Assigned                   bool // The group leader must not assign again.
}

type answer struct {
	Membership
	err error
}

type member struct {
	groupstate.KafkaMember
	protocolType string // that of the group, unless the member is pending
	inherited    bool   // It has joined under an earlier leader, and may have asked that one for its offsets.

	bytes   int         // the memory that is counted against its identity
	checked bool        // whether its Chain was checked against the revocations
	expires time.Time   // the end of its session; ignored while the member waits
	waiting chan answer // for its open join (PreparingRebalance) or sync (CompletingRebalance), or nil
	removed bool        // whether it is no longer in the group
	held    heldTopics  // only for the classic protocol

	// Only for the consumer protocol.
	progress
	matchedBytes int       // what the topics that its expression matches add to bytes
	refusal      error     // the limit that its topics exceed, if the member was removed for that
	regexSince   time.Time // when it chose its expression; zero if that was loaded with the member
}

func (g *group) newMember(info groupstate.KafkaMember, protocolType string) *member {
	m := &member{protocolType: protocolType}
	g.update(m, info)
	return m
}

// update replaces what is known about a member.
func (g *group) update(m *member, info groupstate.KafkaMember) {
	bytes := countedBytes(info, m.protocolType)
	g.coordinator.memory.add(info.Principal, bytes-m.bytes)
	m.KafkaMember = info
	m.bytes = bytes
	m.checked = false
	m.renew()
}

func (m *member) renew() { m.expires = time.Now().Add(millis(m.SessionTimeoutMs)) }

// deadline is the end of the member's session, or of its time to give partitions up if that comes first.
func (m *member) deadline() time.Time {
	revokeBy := m.revokingSince.Add(millis(m.RebalanceTimeoutMs))
	if revokeBy.Before(m.expires) && m.revoking() {
		return revokeBy
	}

	return m.expires
}

func millis(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }

// wait makes a request the one that the member waits for. An earlier one fails.
func (m *member) wait(waiting chan answer) {
	m.reply(answer{err: ErrRebalancing})
	m.waiting = waiting
}

// reply answers the request that the member waits for, if there is one.
func (m *member) reply(a answer) {
	if m.waiting != nil {
		m.waiting <- a
		m.waiting = nil
		m.renew()
	}
}

// remove removes the matching members, and ends their requests with err. It reports whether any of them was a full
// member, not just pending, so that the group needs a rebalance.
func (g *group) remove(err error, match func(*member) bool) bool {
	drop := func(m *member) bool {
		if !match(m) {
			return false
		}
		m.reply(answer{err: err})
		g.coordinator.memory.add(m.Principal, -m.bytes-m.matchedBytes)
		m.removed = true
		return true
	}

	before := len(g.members)
	g.members = slices.DeleteFunc(g.members, drop)
	g.pending = slices.DeleteFunc(g.pending, drop)
	return len(g.members) < before
}

// find returns the member that a request names. A static member is found without its member id, too.
func find(list []*member, ref MemberRef) (*member, error) {
	for _, m := range list {
		own := m.Principal == ref.Principal
		switch {
		case ref.InstanceID == "":
			if own && m.ID == ref.ID {
				return m, nil
			}
		case m.InstanceID != ref.InstanceID:
		case own && (ref.ID == "" || ref.ID == m.ID):
			return m, nil
		default: // The instance id belongs to another identity, or to another member id.
			return nil, ErrFencedInstance
		}
	}
	return nil, ErrUnknownMember
}

// current returns a classic member of the current generation, and renews its session.
func (g *group) current(ref MemberRef) (*member, error) {
	m, err := find(g.members, ref)
	switch {
	case g.consumers != nil:
		return nil, ErrUnknownMember
	case err != nil:
		return nil, err
	case ref.ID == "": // only its instance id has matched
		return nil, ErrFencedInstance
	case ref.Generation != g.generation:
		return nil, ErrGeneration
	}

	// The member has a new certificate. Remember that one, so that revoking the old one does not remove the member.
	if info := m.KafkaMember; !slices.Equal(info.Chain, ref.Chain) && len(ref.Chain) <= groupstate.KafkaChainBytesMax {
		info.Chain = ref.Chain
		if g.checkRoom(&info, m.protocolType, m) == nil {
			g.update(m, info)
		}
	}

	m.renew()
	return m, nil
}

// Heartbeat keeps a member in its group. ErrRebalancing tells it to join again.
func (c *Coordinator) Heartbeat(name topic.Name, ref MemberRef) error {
	return c.do(name, func(_ context.Context, g *group) error {
		_, err := g.current(ref)
		if err == nil && g.phase == PreparingRebalance {
			return ErrRebalancing
		}
		return err
	})
}

// KeepAlive renews the session of a member of either protocol, if there is such a member.
func (c *Coordinator) KeepAlive(name topic.Name, ref MemberRef) {
	if ref.ID == "" {
		return
	}

	// The member's next request gets any error.
	_ = c.do(name, func(_ context.Context, g *group) error {
		m, err := find(g.members, ref)
		if err == nil {
			m.renew()
		}
		return err
	})
}

// Leave removes a member. If the member belongs to another identity, it stays, and owner is that identity.
func (c *Coordinator) Leave(name topic.Name, ref MemberRef) (owner string, err error) {
	err = c.do(name, func(ctx context.Context, g *group) error {
		m, err := find(slices.Concat(g.members, g.pending), ref)
		removed := g.remove(ErrUnknownMember, func(other *member) bool { return other == m })
		if removed {
			g.rebalance("a member has left")
			return g.settle(ctx) // before the answer, so that the group is stored as empty when the last Leave returns
		}

		for _, m := range g.members {
			named := m.InstanceID == ref.InstanceID && m.InstanceID != "" || ref.InstanceID == "" && m.ID == ref.ID
			if named && m.Principal != ref.Principal {
				owner = m.Principal
			}
		}
		return err
	})
	return owner, err
}

// CommitGeneration checks that a member may commit offsets now, and returns the generation for
// groupstate.CommitOffsets. Until the assignments of the member's generation are stored, that is an earlier generation.
// As in Kafka, only a transaction may commit while the group waits for assignments. In the consumer protocol, it is the
// epoch of ref.
func (c *Coordinator) CommitGeneration(name topic.Name, ref MemberRef, transaction bool) (generation int, err error) {
	err = c.do(name, func(_ context.Context, g *group) error {
		if g.consumers != nil {
			generation = ref.Generation
			return g.checkEpoch(ref)
		}

		stored, ok := g.stored()
		if !ok && len(g.members) == 0 {
			return ErrGeneration
		}
		if _, err := g.current(ref); err != nil {
			return err
		}
		if !ok || g.phase == CompletingRebalance && !transaction {
			return ErrRebalancing
		}

		generation = min(stored.Generation, g.generation)
		return nil
	})
	return generation, err
}

// CheckOutsider checks that a client that is no member may commit offsets: the group must have no members. The state
// machine cannot check this alone, because the members of a first rebalance are not stored yet.
func (c *Coordinator) CheckOutsider(name topic.Name, ref MemberRef) error {
	return c.do(name, func(_ context.Context, g *group) error {
		if len(g.members) == 0 {
			return nil
		}
		if g.consumers != nil {
			return g.checkEpoch(ref)
		}

		_, err := g.current(ref)
		return err
	})
}
