package session

import (
	"context"
	"iter"
	"net"

	"github.com/waxwing-mq/waxwing/broker/internal/authority"
	"github.com/waxwing-mq/waxwing/broker/internal/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// KafkaGroup is a caller's access to a Kafka group, for one request. Its methods act as the caller's identity, whatever
// their arguments say. Errors are those of package kafkagroup.
type KafkaGroup struct {
	caller  *Caller
	right   Right
	name    topic.Name
	version cluster.AuthVersion // under which the request was authorised
}

// OpenKafkaGroup checks the right of the request on a group, which need not exist. A bad name is a *topic.SyntaxError.
func OpenKafkaGroup(a *Access, text string) (*KafkaGroup, error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return nil, err
	}
	g := &KafkaGroup{a.caller, a.right, name, a.caller.Node.Authority.Version()}
	if err := g.allowed(); err != nil {
		return nil, err
	}
	return g, nil
}

func (g *KafkaGroup) allowed() error {
	if !g.caller.Node.Authority.Valid() {
		return authority.ErrNoQuorum
	}
	if fail := g.caller.Require(g.right, g.name); fail != nil {
		return fail
	}
	return nil
}

// MayStayMember is kafkagroup.Allowed. A member need not be connected, so only its identity is known.
func (n *Node) MayStayMember(principal string, group topic.Name, topics iter.Seq[topic.Name]) bool {
	subject := n.Authority.Policy().For(principal)
	for name := range topics {
		if subject.Decide(policy.Consume, name).Reason == policy.ReasonDenied {
			return false
		}
	}
	return subject.DecideGroup(group).Allow && !n.Replica.View().IdentityRevoked(principal)
}

// notDenied fails if a deny rule keeps the caller from consuming a topic. It needs no allow rule, because members of
// Kafka groups read with subscribe.
func (g *KafkaGroup) notDenied(name topic.Name) *request.Error {
	if d := g.caller.Subject().Decide(policy.Consume, name); d.Reason == policy.ReasonDenied {
		return g.caller.Denied(policy.Consume, string(name), d)
	}
	return nil
}

func (g *KafkaGroup) auditCreation() {
	d := g.caller.Subject().DecideGroup(g.name)
	g.caller.Audit("change", "request", protocol.KindGroupCreate.String(), "resource", string(g.name),
		"detail", "Kafka group", "decision", "allow", "rule", d.Rule, "line", d.Line, "policy", d.Version, "outcome", "ok")
}

func (g *KafkaGroup) own(ref kafkagroup.MemberRef) kafkagroup.MemberRef {
	ref.Principal = string(g.caller.Peer.Principal)
	return ref
}

// Join makes the caller a member; see kafkagroup.Coordinator.Join.
func (g *KafkaGroup) Join(ctx context.Context, j kafkagroup.Join) (kafkagroup.Membership, error) {
	for name := range kafkagroup.Topics(j.ProtocolType, &j.KafkaMember) {
		if fail := g.notDenied(name); fail != nil {
			return kafkagroup.Membership{}, fail
		}
	}
	j.Principal, j.Created = string(g.caller.Peer.Principal), g.auditCreation
	j.Host, _, _ = net.SplitHostPort(g.caller.RemoteAddr)
	return g.afterWaiting(g.caller.Node.KafkaGroups.Join(ctx, g.name, j))
}

// Sync waits for a member's assignment.
func (g *KafkaGroup) Sync(ctx context.Context, s kafkagroup.Sync) (kafkagroup.Membership, error) {
	s.MemberRef = g.own(s.MemberRef)
	m, err := g.afterWaiting(g.caller.Node.KafkaGroups.Sync(ctx, g.name, s))
	for name := range kafkagroup.Topics(m.ProtocolType, &state.KafkaMember{Assignment: m.Assignment}) {
		if fail := g.notDenied(name); fail != nil {
			return kafkagroup.Membership{}, fail
		}
	}
	return m, err
}

// afterWaiting checks the right again, because a rebalance can take minutes.
func (g *KafkaGroup) afterWaiting(m kafkagroup.Membership, err error) (kafkagroup.Membership, error) {
	if err := g.allowed(); err != nil {
		return kafkagroup.Membership{}, err
	}
	g.logRefusal(request.As(err))
	return m, err
}

// logRefusal logs the errors that need a person, because Kafka's answers about groups have no text.
func (g *KafkaGroup) logRefusal(fail *request.Error) {
	if fail == nil {
		return
	}
	n, who := g.caller.Node, string(g.caller.Peer.Principal)
	g.caller.failed(fail)
	switch fail.Code() {
	case protocol.CodeLimit, protocol.CodeExists, protocol.CodeInvalid:
		if skipped, ok := n.LogLimiter.Allow(who, "Kafka group "+string(g.name)); ok {
			n.Logger.Warn("request to a Kafka group refused", "identity", who, "group", g.name, "reason", fail.Text(),
				"suppressed", skipped)
		}
	}
}

// Heartbeat keeps a member in the group.
func (g *KafkaGroup) Heartbeat(ref kafkagroup.MemberRef) error {
	return g.caller.Node.KafkaGroups.Heartbeat(g.name, g.own(ref))
}

// Leave removes a member of the caller's identity.
func (g *KafkaGroup) Leave(ref kafkagroup.MemberRef) error {
	return g.caller.Node.KafkaGroups.Leave(g.name, g.own(ref))
}

// Describe returns the phase and the members. Their metadata and assignments may name topics that the caller must not
// see; only the front end can read them.
func (g *KafkaGroup) Describe() (kafkagroup.Description, error) {
	return g.caller.Node.KafkaGroups.Describe(g.name)
}

// ListKafkaGroups returns the Kafka groups that this node coordinates and the caller may describe, without members.
func ListKafkaGroups(a *Access) (list []kafkagroup.Description, err error) {
	c := a.caller
	if id, self := c.Node.Replica.Leader(); id == "" || !c.Node.Authority.Valid() {
		return nil, authority.ErrNoQuorum
	} else if !self {
		return nil, nil
	}
	subject := c.Subject()
	for g := range c.Node.Replica.View().KafkaGroups("") {
		if DescribingGroup.Decide(subject, g.Name).Allow {
			d, err := c.Node.KafkaGroups.Describe(g.Name)
			if err != nil {
				return nil, authority.ErrNoQuorum
			}
			d.Members = nil
			list = append(list, d)
		}
	}
	return list, nil
}

// KafkaGroupsMax is the most groups that ListKafkaGroups would return now. It is for reserving memory.
func (a *Access) KafkaGroupsMax() int { return a.caller.Node.Replica.View().KafkaGroupCount() }

// HasKafkaGroup checks the right of the request on a name, and reports whether a Kafka group has it.
func (a *Access) HasKafkaGroup(name topic.Name) (exists bool, _ *request.Error) {
	if fail := a.caller.Require(a.right, name); fail != nil {
		return false, fail
	}
	_, exists = a.caller.Node.Replica.View().KafkaGroup(name)
	return exists, nil
}
