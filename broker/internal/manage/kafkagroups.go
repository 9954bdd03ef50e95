package manage

import (
	"cmp"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// kafkaTopicsShown is how many topics the description of a Kafka group names.
const kafkaTopicsShown = 16

// anyGroup adds the methods of this package to group.Any.
type anyGroup group.Any

// allGroups yields the groups of both kinds after the name from, by name.
func allGroups(view *state.View, from string) iter.Seq2[topic.Name, anyGroup] {
	return func(yield func(topic.Name, anyGroup) bool) {
		next, stop := iter.Pull(view.KafkaGroups(from))
		defer stop()

		// Merge the two sorted sequences.
		k, _ := next()
		more := true
		for g := range view.Groups(from) {
			for ; more && k != nil && k.Name < g.Name; k, _ = next() {
				more = yield(k.Name, anyGroup{Kafka: k})
			}
			if !more || !yield(g.Name, anyGroup{Native: g}) {
				return
			}
		}

		for ; more && k != nil; k, _ = next() {
			more = yield(k.Name, anyGroup{Kafka: k})
		}
	}
}

func (g anyGroup) info(subject *policy.Subject, view *state.View) protocol.GroupInfo {
	if g.Native != nil {
		return groupInfo(g.Native)
	}
	return protocol.GroupInfo{Name: string(g.Kafka.Name), Created: codec.TimeOf(g.Kafka.CreatedMs),
		Kind: protocol.GroupKafka, CreatedBy: g.Kafka.CreatedBy,
		KafkaInfo: &protocol.KafkaGroupInfo{Protocol: g.Kafka.Type.String(), Assignor: g.Kafka.Protocol,
			Epoch: uint32(g.Kafka.Generation)},
		GroupSpec: protocol.GroupSpec{Topics: kafkaGroupTopics(subject, view, g.Kafka, kafkaTopicsShown)}}
}

// kafkaGroupTopics returns the topics in which a group has positions that the subject may see, up to the limit.
func kafkaGroupTopics(subject *policy.Subject, view *state.View, g *groupstate.KafkaGroup, limit int) (names []string) {
	for p := range kafkasession.VisibleOffsets(subject, view, view.KafkaPositions(g)) {
		if i, found := slices.BinarySearch(names, string(p.Topic)); !found {
			names = slices.Insert(names, i, string(p.Topic))
		}
		if len(names) == limit {
			break
		}
	}
	return names
}

// kafkaGroupAnswer shows the positions of a group, and counts the stored members.
func kafkaGroupAnswer(c *session.Caller, view *state.View, g *groupstate.KafkaGroup) *protocol.ConsumerGroup {
	subject := c.Subject()
	a := &protocol.ConsumerGroup{Applied: view.Applied(), Info: anyGroup{Kafka: g}.info(subject, view)}
	a.Info.Members = protocol.GroupMembers{Known: true, Count: uint64(len(g.Members))}
	for p, o := range kafkasession.VisibleOffsets(subject, view, view.KafkaPositions(g)) {
		if len(a.Info.Positions) == field.PositionsMax {
			break
		}
		a.Info.Positions = append(a.Info.Positions, protocol.GroupPosition{Topic: string(p.Topic), Partition: p.Index,
			AckFloor: int64(o.Offset), End: int64(p.Next)})
	}

	slices.SortFunc(a.Info.Positions, func(a, b protocol.GroupPosition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	reader := lagReader(c, view)
	lag := measureLag(c, view, anyGroup{Kafka: g}, &a.Info, func(id topic.PartitionID) group.Lag {
		o, committed := g.Offset(id)
		if !committed {
			o = &groupstate.CommittedOffset{Partition: id}
		}
		return reader.Kafka(o)
	})

	a.Info.Troubles = c.Node.Groups.Troubles(view, &group.Facts{Group: group.Any{Kafka: g}, Lag: lag,
		SeesAllWork: anyGroup{Kafka: g}.isVisible(subject, view)})
	return a
}

// resetKafkaGroup commits offsets in the topic that m names, or else in all topics in which the group has positions.
// The group must have no members, because they keep their positions in memory.
func resetKafkaGroup(c *session.Caller, auth cluster.AuthVersion, g *groupstate.KafkaGroup,
	m *protocol.GroupReset) (protocol.Message, *apierror.Error) {
	view := c.Node.Replica.View()
	spec := &protocol.GroupSpec{Topics: []string{m.Topic}}
	if _, err := topic.ParseName(m.Topic); err != nil {
		// One more than the limit makes planReset refuse, instead of resetting only some topics.
		spec.Topics = kafkaGroupTopics(c.Subject(), view, g, field.PositionsMax+1)
	}

	plan, starts, fail := planReset(c, view, anyGroup{Kafka: g}, spec, m)
	if fail != nil || m.Dry {
		return plan, fail
	}

	cmd := groupstate.CommitOffsets{Group: g.Name, By: string(c.Peer.Principal)}
	for _, s := range starts {
		cmd.Offsets = append(cmd.Offsets, groupstate.CommittedOffset{Partition: s.Partition, Offset: s.Offset})
	}

	if fail := kafkasession.AttachGroup(c, auth, g.Name, cmd.Offsets); fail != nil {
		return nil, fail
	}
	if _, plan.Applied, fail = c.Do(auth, state.Encode(&groupstate.ResetOffsets{CommitOffsets: cmd})); fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("group reset", "group", g.Name, "by", c.Peer.Principal)
	return plan, nil
}
