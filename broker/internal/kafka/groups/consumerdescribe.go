package groups

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup/assignor"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// errClassicGroup has the code after which Kafka's tools ask again with DescribeGroups.
var errClassicGroup = api.Errorf(api.GroupIDNotFound, "the group has the classic protocol; ask with DescribeGroups")

// consumerGroupDescribe is describeGroups for groups of the consumer protocol.
func consumerGroupDescribe(_ context.Context, r *api.Request, q *kmsg.ConsumerGroupDescribeRequest,
	a *kmsg.ConsumerGroupDescribeResponse) {
	describer := consumerDescriber{caller: r.Caller(), size: answerSize{request: r}}

	for _, name := range distinct(q.Groups) {
		answer := kmsg.NewConsumerGroupDescribeResponseGroup()
		answer.Group = name

		err := describer.fillGroup(&answer)
		answer.ErrorCode = code(err)
		answer.ErrorMessage = api.Text(err)
		if err == nil && q.IncludeAuthorizedOperations {
			answer.AuthorizedOperations = api.GroupOperations(r.Caller(), name)
		}

		a.Groups = append(a.Groups, answer)
	}
}

// consumerDescriber answers one ConsumerGroupDescribe. It leaves out the topics that the caller may not see.
type consumerDescriber struct {
	caller *session.Access
	size   answerSize
}

// fillGroup describes the group that the answer names. After an error, the answer is unchanged.
func (c *consumerDescriber) fillGroup(answer *kmsg.ConsumerGroupDescribeResponseGroup) error {
	g, err := kafkasession.OpenGroup(c.caller, answer.Group)
	if err != nil {
		return err
	}

	d, err := g.Describe()
	switch {
	case err != nil:
		return err
	case d.Phase == kafkagroup.Dead:
		return errNoGroup
	case d.Type != groupstate.KafkaConsumerGroup:
		return errClassicGroup
	}

	var members []kmsg.ConsumerGroupDescribeResponseGroupMember
	for _, m := range d.Members {
		c.size.add(m.Bytes())
		if c.size.tooLarge() {
			return errAnswerSize
		}
		members = append(members, c.member(g, &m, d.Targets[m.ID]))
	}

	answer.State = string(d.Phase)
	answer.Epoch = int32(d.Generation)
	answer.AssignmentEpoch = answer.Epoch
	answer.AssignorName = cmp.Or(d.Protocol, assignor.Uniform)
	answer.Members = members

	return nil
}

func (c *consumerDescriber) member(g *kafkasession.Group, m *groupstate.KafkaMember,
	target []topic.PartitionID) kmsg.ConsumerGroupDescribeResponseGroupMember {
	const consumerMemberType = 1

	answer := kmsg.ConsumerGroupDescribeResponseGroupMember{
		MemberID:         m.ID,
		InstanceID:       nullable(m.InstanceID),
		RackID:           nullable(m.Rack),
		MemberEpoch:      int32(m.Epoch),
		ClientID:         m.ClientID,
		ClientHost:       "/" + m.Host,
		Assignment:       c.assignment(g, ownedIDs(m)),
		TargetAssignment: c.assignment(g, target),
		MemberType:       consumerMemberType,
	}
	if m.Away {
		answer.MemberEpoch = kafkagroup.StaticLeaveEpoch
	}

	subject := c.caller.Subject()
	g.InTurn(func() {
		for _, name := range m.Subscribed {
			if session.MayUse(subject, name) {
				answer.SubscribedTopics = append(answer.SubscribedTopics, string(name))
			}
		}
	})

	// An expression can spell out the names of hidden topics, and cannot be filtered.
	if m.Principal == string(c.caller.Peer.Principal) || subject.Has(policy.Admin).Allow {
		answer.SubscribedTopicRegex = new(m.Regex)
	}

	return answer
}

func (c *consumerDescriber) assignment(g *kafkasession.Group, ids []topic.PartitionID) (answer kmsg.Assignment) {
	const topicBytes, indexBytes = 96, 8

	for _, t := range g.ByTopic(ids) {
		if session.MayUse(c.caller.Subject(), t.Name) {
			c.size.add(topicBytes + len(t.Name) + indexBytes*len(t.Indexes))
			answer.TopicPartitions = append(answer.TopicPartitions, kmsg.AssignmentTopicPartition{
				TopicID: api.TopicID(t.Incarnation), Topic: string(t.Name), Partitions: t.Indexes})
		}
	}

	return answer
}

// ownedIDs returns the partitions of a member of the consumer protocol, including those that it must give up.
func ownedIDs(m *groupstate.KafkaMember) []topic.PartitionID {
	ids := make([]topic.PartitionID, len(m.Owned))
	for i, p := range m.Owned {
		ids[i] = p.ID
	}

	return ids
}
