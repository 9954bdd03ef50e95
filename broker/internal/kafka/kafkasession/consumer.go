package kafkasession

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/protocol/topicregex"
)

// ErrTopicDenied accompanies a denial that is about a subscribed topic, and not about the group.
var ErrTopicDenied = errors.New(
	"a topic of the subscription is denied by the policy; 'waxwing whoami' lists your permissions")

// requireRead is MayRead for a topic that the caller has named. It logs and explains a denial.
func (g *Group) requireRead(name topic.Name) *apierror.Error {
	if fail := g.caller.Require(session.Subscribing, name); fail != nil {
		return fail
	}

	return g.notDenied(name)
}

// ConsumerHeartbeat lets a member of the consumer protocol join, stay or leave; see
// kafkagroup.Coordinator.ConsumerHeartbeat. It also fails with ErrTopicDenied or topicregex.ErrInvalid.
func (g *Group) ConsumerHeartbeat(h kafkagroup.ConsumerHeartbeat) (kafkagroup.ConsumerAnswer, error) {
	h.MemberRef = g.withIdentity(h.MemberRef)
	h.Host, _, _ = net.SplitHostPort(g.caller.RemoteAddr)
	h.Created = g.auditCreation

	answer, err := g.consumerHeartbeat(h)
	if fail := apierror.As(err); fail != nil {
		g.caller.CountFailure(fail)
	}

	return answer, err
}

func (g *Group) consumerHeartbeat(h kafkagroup.ConsumerHeartbeat) (none kafkagroup.ConsumerAnswer, _ error) {
	if err := h.Check(); err != nil {
		return none, err
	}

	if h.Generation == kafkagroup.JoinEpoch {
		if err := g.caller.Node.KafkaGroups.AwaitJoin(g.caller.Context(), h.Principal); err != nil {
			return none, err
		}
	}

	// A member may always leave, whatever it subscribes to.
	if h.Generation >= kafkagroup.JoinEpoch {
		if err := g.prepareSubscription(&h); err != nil {
			return none, err
		}
	}

	answer, err := g.caller.Node.KafkaGroups.ConsumerHeartbeat(g.name, h)
	if err != nil {
		return none, err
	}

	// A queue may have appeared since the member subscribed, or the member may have gained the right on it.
	var assigned []topic.Name
	for _, t := range g.ByTopic(answer.Assignment) {
		assigned = append(assigned, t.Name)
	}
	if fail := g.attach(slices.Values(assigned), true); fail != nil {
		return none, fail
	}

	return answer, nil
}

// prepareSubscription checks the names and the expression in a heartbeat, and attaches the group to their queues. A
// member can wait minutes for its partitions, during which the queues must already keep their records.
func (g *Group) prepareSubscription(h *kafkagroup.ConsumerHeartbeat) error {
	if err := g.checkMember(h); err != nil {
		return err
	}

	for _, name := range h.Names {
		if fail := g.requireRead(name); fail != nil {
			return fmt.Errorf("%w: %w", ErrTopicDenied, fail)
		}
	}

	matches, err := g.matchingQueues(h)
	if err != nil {
		return err
	}
	if fail := g.attach(slices.Values(append(matches, h.Names...)), true); fail != nil {
		return fail
	}

	return nil
}

// checkMember refuses the heartbeat of a member that was removed, before it can attach the group or be denied a topic.
// Clients keep their partitions after a denial, so such a member would read beside the next owner.
func (g *Group) checkMember(h *kafkagroup.ConsumerHeartbeat) error {
	if h.Generation == kafkagroup.JoinEpoch || g.HasConsumer(h.ID) {
		return nil
	}

	// This node may be behind, so the coordinator decides. It gets the heartbeat without the unchecked subscription.
	bare := *h
	bare.Names = nil
	bare.Regex = nil
	_, err := g.caller.Node.KafkaGroups.ConsumerHeartbeat(g.name, bare)

	// If the member exists after all, this node has only just caught up, and the client sends everything again.
	return cmp.Or(err, kafkagroup.ErrNotCoordinator)
}

// matchingQueues returns the queues that the caller may read and that a heartbeat's expression matches. It returns none
// if a member only repeats its expression, as some clients do in every heartbeat.
func (g *Group) matchingQueues(h *kafkagroup.ConsumerHeartbeat) (queues []topic.Name, _ error) {
	if h.Regex == nil || *h.Regex == "" {
		return nil, nil
	}

	member := g.storedConsumer(h.ID)
	if member != nil && member.Regex == *h.Regex && h.Generation != kafkagroup.JoinEpoch {
		return nil, nil
	}

	c := g.caller
	if err := c.Account.Matching.Acquire(c.Context(), 1); err != nil {
		return nil, apierror.ErrShutdown
	}
	defer c.Account.Matching.Release(1)

	regex, err := topicregex.Compile(*h.Regex)
	if err != nil {
		return nil, err
	}

	mayRead := MayRead(c.Node)(h.Principal)
	c.Node.Replica.View().Topics("", func(t *topicstate.Topic) bool {
		if t.Spec.Queue && mayRead(t.Name) && regex.Match(t.Name) {
			queues = append(queues, t.Name)
		}
		return c.Context().Err() == nil
	})
	if c.Context().Err() != nil {
		return nil, apierror.ErrShutdown
	}

	return queues, nil
}

// storedConsumer returns a member of the consumer protocol that belongs to the caller's identity, or nil.
func (g *Group) storedConsumer(id string) *groupstate.KafkaMember {
	if !g.isConsumerGroup() {
		return nil
	}

	stored, _ := g.Stored()
	member := stored.Member(id)
	if member == nil || member.Principal != string(g.caller.Peer.Principal) {
		return nil
	}

	return member
}

func (g *Group) isConsumerGroup() bool {
	stored, ok := g.caller.Node.Replica.View().KafkaGroup(g.name)
	return ok && stored.Type == groupstate.KafkaConsumerGroup
}

// HasConsumer reports whether the caller has a member of the consumer protocol with this id.
func (g *Group) HasConsumer(id string) bool { return g.storedConsumer(id) != nil }

// CheckFetch checks the member that asks for offsets, if the request names one and the group has the consumer protocol.
// It fails with kafkagroup.ErrUnknownMember or kafkagroup.ErrStaleEpoch. A member learns only epochs that are stored,
// so any node can check it after a linearizable read.
func (g *Group) CheckFetch(ref kafkagroup.MemberRef) error {
	if ref.ID == "" || !g.isConsumerGroup() {
		return nil
	}

	member := g.storedConsumer(ref.ID)
	if member == nil {
		return kafkagroup.ErrUnknownMember
	}

	return kafkagroup.CheckEpoch(member, ref.Generation)
}
