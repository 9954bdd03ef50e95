package kafkasession

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CommitPartitions returns the partitions of a topic in which the caller may commit offsets. A missing topic has none.
func (g *Group) CommitPartitions(text string) ([]topic.PartitionID, *apierror.Error) {
	return partitionsOf(g.caller, g.catchUp, text, func(name topic.Name) *apierror.Error {
		if fail := g.requireRead(name); fail != nil {
			return fail
		}
		return g.caller.RequireOnQueue(name, g.name)
	})
}

// CheckOffset refuses an offset beyond the end of a queue, because it would cover jobs that do not exist yet.
func (g *Group) CheckOffset(id topic.PartitionID, offset topic.Offset) *apierror.Error {
	replica := g.caller.Node.Replica
	view := replica.View()
	p, ok := view.Partition(id)
	if !ok || offset <= p.Next || !view.TopicByIncarnation(p.Incarnation).Spec.Queue {
		return nil
	}

	// The consumer may have read from a node that is ahead of this one.
	if fail := g.catchUp(); fail != nil {
		return fail
	}

	if end := replica.View().NextOffset(id); offset > end {
		return apierror.Rejected(protocol.CodeOutOfRange, fmt.Sprintf(
			"partition %d of the queue %s ends at offset %d; commit only what you have read", p.Index, p.Topic, end))
	}

	return nil
}

// VisiblePartitions is CommitPartitions for a caller that reads or deletes offsets. It does not wait for the leader.
func (g *Group) VisiblePartitions(text string) ([]topic.PartitionID, *apierror.Error) {
	noWait := func() *apierror.Error { return nil }
	return partitionsOf(g.caller, noWait, text, func(name topic.Name) *apierror.Error {
		return g.caller.Require(session.Describing, name)
	})
}

// partitionsOf returns the partitions of a topic if check allows it. An invalid or missing topic has none. check runs
// for a missing topic too, so that a denial does not reveal whether the topic exists.
func partitionsOf(c *session.Caller, catchUp func() *apierror.Error, text string,
	check func(topic.Name) *apierror.Error) ([]topic.PartitionID, *apierror.Error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return nil, nil
	}

	// The topic may be so new that this node has not heard of it.
	if _, known := c.Node.Replica.View().Topic(name); !known {
		if fail := check(name); fail != nil {
			return nil, fail
		}
		if fail := catchUp(); fail != nil {
			return nil, fail
		}
	}

	// The check follows the lookup, because a queue needs other rights than a missing topic.
	t, known := c.Node.Replica.View().Topic(name)
	if fail := check(name); fail != nil || !known {
		return nil, fail
	}
	return t.Partitions, nil
}

// catchUpOnce returns a function that waits until this node has all acknowledged changes. Only its first call waits, so
// one request asks the leader at most once, however many topics and offsets it names.
func catchUpOnce(c *session.Caller) func() *apierror.Error {
	return sync.OnceValue(func() *apierror.Error { return c.After(protocol.AfterLinearizable) })
}

// FreeMetadataBytes is how much metadata of an offset no quota delays. Kafka Streams needs less.
const FreeMetadataBytes = 64

// PaceMetadata waits until the caller's quota allows a commit with that many bytes beyond FreeMetadataBytes. Call it
// before OpenGroup, because the wait can be long. The member's heartbeats are stuck behind its commit, so its session
// is kept alive meanwhile.
//
// sinceMs is the log time at which it began to wait, or 0 if it has not waited; see Transaction.BeganAfter.
func PaceMetadata(ctx context.Context, a *session.Access, group string, ref kafkagroup.MemberRef,
	bytes int) (sinceMs int64, _ error) {
	c, _ := session.CallerOf(a)
	ref.Principal = string(c.Peer.Principal)

	meanwhile := func() {
		sinceMs = cmp.Or(sinceMs, c.Node.Replica.LogTimeMs())
		c.Node.KafkaGroups.KeepAlive(topic.Name(group), ref)
	}
	if fail := c.PaceMetadata(ctx, bytes, meanwhile); fail != nil {
		return 0, fail
	}

	return sinceMs, nil
}

// CommitTurn gives a commit that has just arrived its place among those of its identity.
func CommitTurn(a *session.Access, group string) kafkagroup.CommitTurn {
	c, _ := session.CallerOf(a)
	return c.Account.Commits.Arrive(group)
}

// Commit stores offsets in partitions that CommitPartitions has returned. A negative generation says that the caller is
// not a member, which is allowed only while the group has no members.
func (g *Group) Commit(ref kafkagroup.MemberRef, offsets []groupstate.CommittedOffset) error {
	cmd, err := g.commitCommand(ref, offsets, false)
	if err == nil && ref.Generation < 0 {
		err = g.caller.Node.KafkaGroups.CheckOutsider(g.name, g.withIdentity(ref))
	}
	if err != nil {
		return err
	}
	if fail := g.attach(g.topicsOf(offsets), ref.Generation >= 0); fail != nil {
		return fail
	}

	r, _, fail := g.caller.DoWithSameRights(g.version, state.Encode(cmd))
	if r.Created {
		g.auditCreation()
	}

	// The group may have changed since the coordinator's check, so the state machine checks again. Translate its refusals
	// into the errors that Kafka clients expect.
	switch {
	case fail == nil:
		return nil
	case fail.Code() == protocol.CodeFenced && g.isConsumerGroup():
		return kafkagroup.ErrStaleEpoch
	case fail.Code() == protocol.CodeFenced:
		return kafkagroup.ErrRebalancing
	case fail.Code() == protocol.CodeConflict:
		return kafkagroup.ErrUnknownMember
	default:
		g.caller.CountFailure(fail)
		return fail
	}
}

// commitCommand returns the command that stores offsets. For a member, the coordinator checks the generation first.
func (g *Group) commitCommand(ref kafkagroup.MemberRef, offsets []groupstate.CommittedOffset, transaction bool) (
	cmd *groupstate.CommitOffsets, err error) {
	cmd = &groupstate.CommitOffsets{Group: g.name, Offsets: offsets, By: string(g.caller.Peer.Principal)}
	if ref.Generation >= 0 {
		cmd.Member = ref.ID
		cmd.Generation, err = g.caller.Node.KafkaGroups.CommitGeneration(g.name, g.withIdentity(ref), transaction)
	}
	return cmd, err
}

// Stored returns the group as this node has it, and its VisibleOffsets. A missing group is an empty one.
func (g *Group) Stored() (*groupstate.KafkaGroup, iter.Seq2[topicstate.Partition, *groupstate.CommittedOffset]) {
	view := g.caller.Node.Replica.View()
	stored, ok := view.KafkaGroup(g.name)
	if !ok {
		stored = &groupstate.KafkaGroup{Name: g.name}
	}
	return stored, VisibleOffsets(g.caller.Subject(), view, stored.Offsets())
}

// QueueStart returns the first offset of a partition, if its topic is a queue. That includes a partition that does not
// exist yet, and a queue that the first publish will create: a consumer may assign those to itself in advance.
func (g *Group) QueueStart(name topic.Name, partition uint32) (_ topic.Offset, isQueue bool) {
	view := g.caller.Node.Replica.View()
	t, exists := view.Topic(name)
	if !exists {
		spec, creates := g.caller.Node.Authority.Policy().AutoCreate(name)
		return 0, creates && spec.Queue
	}
	if partition >= t.Spec.Partitions {
		return 0, t.Spec.Queue
	}

	p, _ := view.Partition(t.Partitions[partition])
	return p.Low, t.Spec.Queue
}

// MayBeConsumer reports whether a caller that asks for the group's offsets in a queue may be about to read from there.
// Otherwise it is a monitor. The request is the same for both, and a consumer that uses assign() never joins.
//
// hasListedGroups says that the connection has listed the groups, as a monitor must do to find them. An application
// can share one connection between its consumer and an admin client, so that alone does not decide.
func (g *Group) MayBeConsumer(queue topic.Name, hasListedGroups bool) bool {
	if !session.Consuming.Decide(g.caller.Subject(), g.name).Allow {
		return false
	}

	view := g.caller.Node.Replica.View()
	if _, exists := view.KafkaGroup(g.name); !exists || !hasListedGroups || !view.Has(feature.Attachments) {
		return true
	}

	isAttached := view.Attachment(queue, g.name) != nil
	return isAttached && slices.Contains(view.GroupUsers(g.name), string(g.caller.Peer.Principal))
}

// VisibleOffsets yields those of the offsets that are in topics which a subject may see.
func VisibleOffsets(subject *policy.Subject, view *state.View,
	offsets iter.Seq[*groupstate.CommittedOffset]) iter.Seq2[topicstate.Partition, *groupstate.CommittedOffset] {
	return func(yield func(topicstate.Partition, *groupstate.CommittedOffset) bool) {
		for o := range offsets {
			if p, _ := view.Partition(o.Partition); session.MayUse(subject, p.Topic) && !yield(p, o) {
				return
			}
		}
	}
}
