package session

import (
	"iter"

	"github.com/waxwing-mq/waxwing/broker/internal/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CommitPartitions returns the partitions of a topic in which the caller may commit offsets. A missing topic has none.
func (g *KafkaGroup) CommitPartitions(text string) ([]topic.PartitionID, *request.Error) {
	return g.caller.partitionsOf(text, func(name topic.Name) *request.Error {
		if fail := g.caller.Require(Subscribing, name); fail != nil {
			return fail
		}
		return g.notDenied(name)
	})
}

// VisiblePartitions is CommitPartitions for a caller that only reads offsets.
func (g *KafkaGroup) VisiblePartitions(text string) ([]topic.PartitionID, *request.Error) {
	return g.caller.partitionsOf(text, func(name topic.Name) *request.Error { return g.caller.Require(Describing, name) })
}

func (c *Caller) partitionsOf(text string, check func(topic.Name) *request.Error) ([]topic.PartitionID,
	*request.Error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return nil, nil
	}
	fail := check(name)
	if t, ok := c.Node.Replica.View().Topic(name); ok && fail == nil {
		return t.Partitions, nil
	}
	return nil, fail
}

// Commit stores offsets in partitions that CommitPartitions has returned. A negative generation says that the caller is
// no member; the group must then have none.
func (g *KafkaGroup) Commit(ref kafkagroup.MemberRef, offsets []state.CommittedOffset) error {
	cmd, err := g.commitCommand(ref, offsets, false)
	if err == nil && ref.Generation < 0 {
		err = g.caller.Node.KafkaGroups.CheckOutsider(g.name, g.own(ref))
	}
	if err != nil {
		return err
	}
	r, _, fail := g.caller.doWithSameRights(g.version, state.Encode(cmd))
	if r.Created {
		g.auditCreation()
	}
	switch {
	case fail == nil:
		return nil
	case fail.Code() == protocol.CodeFenced:
		return kafkagroup.ErrRebalancing
	case fail.Code() == protocol.CodeConflict:
		return kafkagroup.ErrUnknownMember
	default:
		g.caller.failed(fail)
		return fail
	}
}

func (g *KafkaGroup) commitCommand(ref kafkagroup.MemberRef, offsets []state.CommittedOffset, transaction bool) (
	cmd *state.CommitOffsets, err error) {
	cmd = &state.CommitOffsets{Group: g.name, Offsets: offsets, By: string(g.caller.Peer.Principal)}
	if ref.Generation >= 0 {
		cmd.Member = ref.ID
		cmd.Generation, err = g.caller.Node.KafkaGroups.CommitGeneration(g.name, g.own(ref), transaction)
	}
	return cmd, err
}

// Stored returns the group as this node has it, and its VisibleOffsets. A missing group is an empty one.
func (g *KafkaGroup) Stored() (*state.KafkaGroup, iter.Seq2[state.Partition, *state.CommittedOffset]) {
	view := g.caller.Node.Replica.View()
	stored, ok := view.KafkaGroup(g.name)
	if !ok {
		stored = &state.KafkaGroup{Name: g.name}
	}
	return stored, VisibleOffsets(g.caller.Subject(), view, stored)
}

// VisibleOffsets yields the offsets of a Kafka group in the topics that a subject may see, by partition id.
func VisibleOffsets(subject *policy.Subject, view *state.View,
	g *state.KafkaGroup) iter.Seq2[state.Partition, *state.CommittedOffset] {
	return func(yield func(state.Partition, *state.CommittedOffset) bool) {
		for o := range g.Offsets() {
			if p, _ := view.Partition(o.Partition); MayUse(subject, p.Topic) && !yield(p, o) {
				return
			}
		}
	}
}
