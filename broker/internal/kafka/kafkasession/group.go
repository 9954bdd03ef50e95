package kafkasession

import (
	"cmp"
	"context"
	"iter"
	"net"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Group is a caller's access to a Kafka group, for one request. Its methods act as the caller's identity, whatever
// their arguments say. Errors are those of package kafkagroup.
type Group struct {
	caller  *session.Caller
	right   session.Right
	name    topic.Name
	version cluster.AuthVersion // the version under which the request was authorised

	catchUp func() *apierror.Error // see catchUpOnce
}

// OpenGroup checks the right of the request on a group, which need not exist. A bad name is a *topic.SyntaxError.
func OpenGroup(a *session.Access, text string) (*Group, error) {
	name, err := topic.ParseID(text)
	if err != nil {
		return nil, err
	}

	c, right := session.CallerOf(a)
	g := &Group{caller: c, right: right, name: name, version: c.Node.Authority.Version(), catchUp: catchUpOnce(c)}
	if err := g.allowed(); err != nil {
		return nil, err
	}
	return g, nil
}

func (g *Group) allowed() error {
	if !g.caller.Node.Authority.Valid() {
		return authz.ErrNoQuorum
	}
	if fail := g.caller.Require(g.right, g.name); fail != nil {
		return fail
	}
	return nil
}

// MayStayMember returns the check with which the coordinator removes members that are revoked or have lost their
// rights. It needs no Caller, because a member need not be connected.
func MayStayMember(n *session.Node) kafkagroup.Allowed {
	return func(principal string, chain []byte, group topic.Name, topics iter.Seq[topic.Name]) bool {
		subject := n.Authority.Policy().For(principal)
		for name := range topics {
			if subject.Decide(policy.Consume, name).Reason == policy.ReasonDenied {
				return false
			}
		}

		credential := n.Authority.CredentialOf(identity.Principal(principal), identity.ParseChain(chain))
		return subject.DecideGroup(group).Allow && n.Authority.CheckCredential(credential) == nil
	}
}

// MayRead returns the check with which the coordinator selects the topics that it may assign to an identity.
func MayRead(n *session.Node) kafkagroup.MayRead {
	return func(principal string) func(topic.Name) bool {
		n.Authority.CatchUp() // The coordinator keeps the verdicts until it sees a newer policy in the state.
		subject := n.Authority.Policy().For(principal)

		return func(name topic.Name) bool { return session.MayBeAssigned(subject, name) }
	}
}

// notDenied fails if a deny rule keeps the caller from consuming a topic. It needs no allow rule, because members of
// Kafka groups read with subscribe.
func (g *Group) notDenied(name topic.Name) *apierror.Error {
	if d := g.caller.Subject().Decide(policy.Consume, name); d.Reason == policy.ReasonDenied {
		return g.caller.Denied(policy.Consume, string(name), d)
	}
	return nil
}

func (g *Group) auditCreation() {
	g.auditChange(session.Consuming, protocol.KindGroupCreate.String(), "Kafka group", nil)
}

// auditChange audits a change of the group that was made under the right right, unless err says that it was not made.
func (g *Group) auditChange(right session.Right, kind, detail string, err error) {
	d := right.Decide(g.caller.Subject(), g.name)
	outcome := []any{"outcome", "ok"}
	if fail := apierror.As(err); fail != nil && fail.Outcome() == protocol.OutcomeUnknown {
		outcome = []any{"outcome", fail.Code().String(), "effect", audit.EffectUnknown}
	} else if err != nil {
		return
	}

	event := g.caller.CountGroupChange(right)
	g.caller.Audit(event, append([]any{"request", kind, "resource", string(g.name), "detail", detail,
		"decision", "allow", "rule", d.Rule, "line", d.Line, "policy", d.Version}, outcome...)...)
}

// withIdentity puts the caller's identity into ref, so that a client cannot act as another identity's member.
func (g *Group) withIdentity(ref kafkagroup.MemberRef) kafkagroup.MemberRef {
	ref.Principal, ref.Chain = string(g.caller.Peer.Principal), g.caller.Peer.Chain()
	return ref
}

// Join makes the caller a member; see kafkagroup.Coordinator.Join.
func (g *Group) Join(ctx context.Context, j kafkagroup.Join) (kafkagroup.Membership, error) {
	j.Principal = string(g.caller.Peer.Principal)
	j.Chain = g.caller.Peer.Chain()
	j.Created = g.auditCreation
	j.Host, _, _ = net.SplitHostPort(g.caller.RemoteAddr)
	if err := j.Check(); err != nil {
		return g.afterWaiting(kafkagroup.Membership{}, err)
	}

	// A rebalance can take minutes, during which the queues must already keep their records.
	if fail := g.useTopics(j.KafkaMember.Topics(j.ProtocolType)); fail != nil {
		return kafkagroup.Membership{}, fail
	}

	return g.afterWaiting(g.caller.Node.KafkaGroups.Join(ctx, g.name, j))
}

// Sync waits for a member's assignment.
func (g *Group) Sync(ctx context.Context, s kafkagroup.Sync) (kafkagroup.Membership, error) {
	s.MemberRef = g.withIdentity(s.MemberRef)
	m, err := g.afterWaiting(g.caller.Node.KafkaGroups.Sync(ctx, g.name, s))

	// Another member computes the assignment, so it can have topics that Join has not checked. Also, a queue may have
	// appeared during the rebalance.
	assigned := (&groupstate.KafkaMember{Assignment: m.Assignment}).Topics(m.ProtocolType)
	if fail := g.useTopics(assigned); fail != nil {
		return kafkagroup.Membership{}, fail
	}

	return m, err
}

// useTopics checks that no deny rule keeps a member from its topics, and attaches the group to the queues among them.
func (g *Group) useTopics(names iter.Seq[topic.Name]) *apierror.Error {
	var fail *apierror.Error
	var queues []topic.Name

	g.InTurn(func() {
		view := g.caller.Node.Replica.View()
		for name := range names {
			if fail = g.notDenied(name); fail != nil {
				return
			}
			if t, exists := view.Topic(name); exists && t.Spec.Queue {
				queues = append(queues, t.Name)
			}
		}
	})

	if fail != nil {
		return fail
	}
	return g.attach(slices.Values(queues), true)
}

// InTurn runs work that looks at the topic names of members, as session.Caller.Search does. They can have 400,000
// names, however small the request is. work must not wait for anything.
func (g *Group) InTurn(work func()) { g.caller.Search(work) }

// afterWaiting checks the right again, because a rebalance can take minutes.
func (g *Group) afterWaiting(m kafkagroup.Membership, err error) (kafkagroup.Membership, error) {
	if err := g.allowed(); err != nil {
		return kafkagroup.Membership{}, err
	}
	if fail := apierror.As(err); fail != nil {
		g.caller.CountFailure(fail)
	}
	return m, err
}

// Heartbeat keeps a member in the group.
func (g *Group) Heartbeat(ref kafkagroup.MemberRef) error {
	return g.caller.Node.KafkaGroups.Heartbeat(g.name, g.withIdentity(ref))
}

// Leave removes a member of the caller's identity. With the right manage, it removes a member of any identity.
func (g *Group) Leave(ref kafkagroup.MemberRef) error {
	groups := g.caller.Node.KafkaGroups
	ref = g.withIdentity(ref)

	// If the member belongs to another identity, it stays, and owner names that identity.
	owner, err := groups.Leave(g.name, ref)
	if owner == "" || !session.ManagingGroup.Decide(g.caller.Subject(), g.name).Allow {
		return err
	}
	if fail := g.caller.MayChange(); fail != nil {
		return fail
	}

	ref.Principal = owner
	_, err = groups.Leave(g.name, ref)
	g.auditChange(session.ManagingGroup, "LeaveGroup", "member "+cmp.Or(ref.InstanceID, ref.ID)+" of "+owner, err)
	return err
}

// Describe returns the phase and the members. Their metadata and assignments may name topics that the caller must not
// see. The front end has to filter these, because only it can decode them.
func (g *Group) Describe() (kafkagroup.Description, error) {
	return g.caller.Node.KafkaGroups.Describe(g.name)
}

// ListGroups returns the Kafka groups that this node coordinates and the caller may describe, without members.
func ListGroups(a *session.Access) (list []kafkagroup.Description, err error) {
	c, _ := session.CallerOf(a)
	if id, self := c.Node.Replica.Leader(); id == "" || !c.Node.Authority.Valid() {
		return nil, authz.ErrNoQuorum
	} else if !self {
		return nil, nil // The leader coordinates all groups.
	}

	subject := c.Subject()
	for g := range c.Node.Replica.View().KafkaGroups("") {
		if session.DescribingGroup.Decide(subject, g.Name).Allow {
			d, err := c.Node.KafkaGroups.Describe(g.Name)
			if err != nil {
				return nil, authz.ErrNoQuorum
			}
			d.Members = nil
			d.Targets = nil
			list = append(list, d)
		}
	}

	return list, nil
}

// GroupsMax is the most groups that ListGroups would return now. It is for reserving memory.
func GroupsMax(a *session.Access) int {
	c, _ := session.CallerOf(a)
	return c.Node.Replica.View().KafkaGroupCount()
}

// HasGroup checks the right of the request on a name, and reports whether a Kafka group has it.
func HasGroup(a *session.Access, name topic.Name) (exists bool, _ *apierror.Error) {
	c, right := session.CallerOf(a)
	if fail := c.Require(right, name); fail != nil {
		return false, fail
	}
	_, exists = c.Node.Replica.View().KafkaGroup(name)
	return exists, nil
}
