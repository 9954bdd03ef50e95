package kafkasession

import (
	"errors"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ErrIgnoredOffsets is the refusal of Group.CheckMemberPosition.
var ErrIgnoredOffsets = errors.New("the commit could delete unread records: the member never asked for the group's " +
	"offsets. Start it at the committed ones (@platformatic/kafka: mode 'committed'). A member that seeks is refused " +
	"too, unless it asks first")

// NoteOffsetRequest records that the caller has asked for the offsets of the group. Any node answers that, but only the
// leader judges commits, and members ask their coordinator.
func (g *Group) NoteOffsetRequest() {
	if node := g.caller.Node; node.Replica.IsLeader() {
		node.KafkaGroups.NoteOffsetRequest(g.name, string(g.caller.Peer.Principal))
	}
}

// CheckMemberPosition refuses a member's offset with ErrIgnoredOffsets, if it passes waiting jobs of a queue and the
// member cannot know where its group is. Some clients start at the end without asking.
func (g *Group) CheckMemberPosition(ref kafkagroup.MemberRef, id topic.PartitionID, offset topic.Offset) error {
	if !g.passesWaitingJobs(id, offset) {
		return nil
	}

	ignores, err := g.caller.Node.KafkaGroups.IgnoresOffsets(g.name, g.withIdentity(ref))
	if ignores {
		return ErrIgnoredOffsets
	}
	return err
}

// passesWaitingJobs reports whether the caller would acknowledge jobs of a queue with an offset. The offsets of a mere
// subscriber acknowledge nothing.
func (g *Group) passesWaitingJobs(id topic.PartitionID, offset topic.Offset) bool {
	view := g.caller.Node.Replica.View()
	p, exists := view.Partition(id)
	if !exists || offset <= p.Low || !view.TopicByIncarnation(p.Incarnation).Spec.Queue {
		return false
	}

	stored, _ := g.Stored()
	if committed, ok := stored.Offset(id); ok && offset <= committed.Offset {
		return false
	}

	return session.EmptyingQueue.Decide(g.caller.Subject(), p.Topic).Allow
}
