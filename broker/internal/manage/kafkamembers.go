package manage

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// describeKafkaGroup is kafkaGroupAnswer with what lists leave out: the stored members with their partitions, the
// queues to which the group is not attached, and its state.
func describeKafkaGroup(c *session.Caller, view *state.View, g *groupstate.KafkaGroup) *protocol.ConsumerGroup {
	members := g.Members[:min(len(g.Members), protocol.GroupMembersMax)]

	// The search comes first, so that a request holds no answer while it waits for its turn.
	var unattached []string
	var assignments []protocol.KafkaAssignment
	var more bool
	c.Search(func() {
		unattached = unattachedQueues(c.Subject(), view, g.Name)
		assignments, more = visibleAssignments(c.Subject(), view, g.ProtocolType, members)
	})

	answer := kafkaGroupAnswer(c, view, g)
	info := &answer.Info
	info.Unattached = unattached
	info.KafkaInfo.Assignments = assignments
	info.KafkaInfo.More = more

	for _, m := range members {
		revoking := slices.ContainsFunc(m.Owned, func(p groupstate.OwnedPartition) bool { return p.Revoking })
		info.Members.List = append(info.Members.List, protocol.GroupMember{ID: m.ID, Identity: m.Principal,
			InstanceID: m.InstanceID, ClientID: m.ClientID, Host: m.Host, Away: m.Away, Revoking: revoking})
	}

	addKafkaStatus(c, g.Name, info.KafkaInfo)
	return answer
}

// addKafkaStatus adds what only the leader knows.
func addKafkaStatus(c *session.Caller, name topic.Name, kafka *protocol.KafkaGroupInfo) {
	if err := c.Account.LeaderRequests.Acquire(c.Context(), 1); err != nil {
		return // The state stays unknown, as when the leader does not answer.
	}
	defer c.Account.LeaderRequests.Release(1)

	status := c.Node.Groups.KafkaStatus(c.Context(), name)
	if status != nil {
		kafka.State = status.State
		kafka.Waiting = status.Waiting
	}
}

// KafkaStatus returns the function for group.Options.KafkaStatus.
func KafkaStatus(n *session.Node) func(topic.Name) *protocol.KafkaGroupInfo {
	return func(name topic.Name) *protocol.KafkaGroupInfo {
		d, err := n.KafkaGroups.Describe(name)
		if err != nil {
			return nil
		}
		return &protocol.KafkaGroupInfo{State: string(d.Phase), Waiting: d.Waiting}
	}
}

// visibleAssignments returns the partitions of members in the topics that the subject may use. It ends after
// field.PositionsMax partitions, and reports whether there are more.
func visibleAssignments(subject *policy.Subject, view *state.View, protocolType string,
	members []groupstate.KafkaMember) (list []protocol.KafkaAssignment, more bool) {
	left := field.PositionsMax
	var hidden topic.Name // The last hidden topic saves asking the policy for each of its partitions.
	for _, m := range members {
		byTopic := map[topic.Name][]uint32{}
		for name, index := range m.Partitions(&view.TopicView, protocolType) {
			if name == hidden || !session.MayUse(subject, name) {
				hidden = name
				continue
			}
			if left == 0 {
				more = true
				break
			}

			left--
			byTopic[name] = append(byTopic[name], index)
		}

		for _, name := range slices.Sorted(maps.Keys(byTopic)) {
			slices.Sort(byTopic[name])
			list = append(list, protocol.KafkaAssignment{Member: m.ID, Topic: string(name), Partitions: byTopic[name]})
		}
	}

	return list, more
}
