package kafkagroup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// idPrefixBytes is how much of the instance id or client id a member id begins with.
const idPrefixBytes = 200

// Join asks to become a member, or to take part in a rebalance. The coordinator keeps the slice of protocols, so the
// caller must not reuse it.
type Join struct {
	groupstate.KafkaMember // a new member has no ID
	ProtocolType           string

	// TwoSteps says that the client understands ErrMemberIDRequired: it first gets an id, and then joins with it. A
	// repeated join then adds no second member.
	TwoSteps bool

	// SkipsAssignment says that the client understands Membership.Assigned.
	SkipsAssignment bool

	// InitialDelay is how long the first rebalance of an empty group waits for the next member.
	InitialDelay time.Duration

	// SameInput reports whether a restarted static member, with new metadata, can keep its assignment.
	SameInput func(before, now []byte) bool

	// Created is called if the join creates the group. It must not block.
	Created func()

	// Counted is called once the member counts against its identity, and before Join waits for the others. Until then,
	// the caller must account for the memory of the protocols. It may be nil.
	Counted func()
}

// Join waits until all members have joined. With ErrMemberIDRequired, the result has the member id.
func (c *Coordinator) Join(ctx context.Context, name topic.Name, j Join) (Membership, error) {
	if err := j.Check(); err != nil {
		return Membership{}, err
	}
	if err := c.AwaitJoin(ctx, j.Principal); err != nil {
		return Membership{}, err
	}

	j.ClientID = strings.Clone(codec.CutText(j.ClientID, groupstate.KafkaNameBytesMax))
	j.RebalanceTimeoutMs = cmp.Or(j.RebalanceTimeoutMs, j.SessionTimeoutMs)

	waiting := make(chan answer, 1)
	if err := c.do(name, func(ctx context.Context, g *group) error { return g.join(ctx, j, waiting) }); err != nil {
		return Membership{}, err
	}

	if j.Counted != nil {
		j.Counted()
	}
	return c.await(ctx, name, waiting)
}

// join handles a Join in the group's loop. Unless it returns an error, the answer arrives on waiting: at once, or when
// the rebalance has collected all members.
func (g *group) join(ctx context.Context, j Join, waiting chan answer) error {
	ref := MemberRef{Principal: j.Principal, ID: j.ID, InstanceID: j.InstanceID}
	if g.consumers != nil {
		if err := g.changeProtocol(ctx, groupstate.KafkaClassicGroup, ref); err != nil {
			return err
		}
	}

	g.lastJoiner = j.Principal

	m, err := find(slices.Concat(g.members, g.pending), ref)
	switch {
	case j.ID == "" && !errors.Is(err, ErrFencedInstance):
		// A new member gets an id. So does a static member that has restarted; m is then its old entry.
		j.ID = codec.CutText(cmp.Or(j.InstanceID, j.ClientID), idPrefixBytes) + "-" + rand.Text()
	case err != nil:
		return err
	}

	if err := g.admit(ctx, &j, m); err != nil {
		return err
	}

	switch {
	case m == nil && j.TwoSteps && j.InstanceID == "":
		// This is the first of two steps. The member causes no rebalance until it returns with its id.
		g.pending = append(g.pending, g.newMember(j.KafkaMember, j.ProtocolType))
		waiting <- answer{Membership{MemberID: j.ID}, ErrMemberIDRequired}
	case !slices.Contains(g.members, m):
		// The member is new, or was pending.
		g.remove(nil, func(pending *member) bool { return pending == m })
		g.add(&j, waiting)
	case m.ID != j.ID:
		return g.replace(ctx, m, &j, waiting)
	default:
		g.rejoin(m, &j, waiting)
	}

	return nil
}

// admit checks protocols and limits, and creates the group. old is the member that joins again, or nil.
func (g *group) admit(ctx context.Context, j *Join, old *member) error {
	common := func(p groupstate.KafkaProtocol) bool { return g.allSupport(p.Name, old) }
	if len(g.members) > 0 && j.ProtocolType != g.protocolType || !slices.ContainsFunc(j.Protocols, common) {
		return ErrProtocol
	}
	if err := g.checkRoom(&j.KafkaMember, j.ProtocolType, old); err != nil {
		return err
	}
	if _, exists := g.stored(); exists {
		return nil
	}

	err := g.store(ctx, groupstate.KafkaGeneration{ProtocolType: j.ProtocolType}, j.Principal)
	if err == nil {
		j.Created()
	}
	return err
}

// add adds a member, and starts a rebalance.
func (g *group) add(j *Join, waiting chan answer) {
	m := g.newMember(j.KafkaMember, j.ProtocolType)
	g.members = append(g.members, m)
	g.protocolType = j.ProtocolType

	// Consumers often start together. Each one prolongs the first rebalance, up to its deadline. Otherwise the first
	// consumer would get every partition.
	if now := time.Now(); g.phase == Empty || now.Before(g.notBefore) {
		g.notBefore = now.Add(j.InitialDelay)
	}
	g.rebalance("a member has joined")
	if g.notBefore.After(g.deadline) {
		g.notBefore = g.deadline
	}

	m.wait(waiting)
}

// rejoin starts a rebalance, unless the member has only missed the answer to its last join. The leader of a stable
// group always gets a rebalance: it may have seen new partitions, for example.
func (g *group) rejoin(m *member, j *Join, waiting chan answer) {
	same := slices.EqualFunc(m.Protocols, j.Protocols, func(a, b groupstate.KafkaProtocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
	j.InstanceID = m.InstanceID
	j.Assignment = m.Assignment
	g.update(m, j.KafkaMember)

	if same && (g.phase == CompletingRebalance || g.phase == Stable && m != g.members[0]) {
		waiting <- g.joinAnswer(m)
		return
	}

	g.rebalance("a member has joined again")
	m.wait(waiting)
}

// replace gives a static member that has restarted a new member id, and fences the old one. A stable group does not
// rebalance, unless the member now asks for something else.
func (g *group) replace(ctx context.Context, m *member, j *Join, waiting chan answer) error {
	before, _ := m.Metadata(g.protocol)
	now, supported := j.Metadata(g.protocol)
	leaderID := g.members[0].ID

	m.reply(answer{Membership{MemberID: m.ID}, ErrFencedInstance})
	m.inherited = false
	j.Assignment = m.Assignment
	g.update(m, j.KafkaMember)

	next := g.snapshot()
	keepsAssignment := g.phase == Stable && supported && g.vote() == g.protocol && j.SameInput(before, now)
	if !keepsAssignment || checkAssignedNames(&next) != nil {
		g.rebalance("a static member has changed")
		m.wait(waiting)
		return nil
	}

	// The state machine checks the member id of each commit, so the new id must be in the log first.
	if err := g.store(ctx, next, j.Principal); err != nil {
		return err
	}

	a := g.joinAnswer(m)
	a.Assigned = m == g.members[0]
	if !j.SkipsAssignment {
		// A restarted group leader must not assign again, but this client cannot be told so. It gets its old id as the
		// leader's, and so acts as an ordinary member.
		a.LeaderID = leaderID
		a.Members = nil
	}

	waiting <- a
	return nil
}
