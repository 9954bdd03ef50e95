package groups

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var (
	errNoGroup    = api.Errorf(api.GroupIDNotFound, "the group does not exist")
	errNotEmpty   = api.Errorf(api.NonEmptyGroup, "the group has members; stop them first")
	errSubscribed = api.Errorf(api.GroupSubscribedToTopic, "a member has subscribed to the topic; stop it first")
)

// offsetDelete removes a group's offsets in the requested partitions, except in topics that a member subscribes to.
func offsetDelete(_ context.Context, r *api.Request, q *kmsg.OffsetDeleteRequest, a *kmsg.OffsetDeleteResponse) {
	var used map[topic.Name]bool
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	if err == nil {
		used, err = usedTopics(g, q.Topics)
	}

	a.ErrorCode = explain(r, err)
	if err != nil {
		return
	}

	// Each partition gets its own verdict. The permitted ones are then deleted together.
	var deleted []topic.PartitionID
	for _, t := range q.Topics {
		ids, fail := g.VisiblePartitions(t.Topic)
		answers := make([]kmsg.OffsetDeleteResponseTopicPartition, len(t.Partitions))
		for i, p := range t.Partitions {
			answers[i].Partition = p.Partition
			switch {
			case fail != nil:
				answers[i].ErrorCode = api.Code(fail)
			case p.Partition < 0 || int(p.Partition) >= len(ids):
				answers[i].ErrorCode = api.UnknownTopicOrPartition
			case used[topic.Name(t.Topic)]:
				answers[i].ErrorCode = explain(r, errSubscribed)
			default:
				deleted = append(deleted, ids[p.Partition])
			}
		}

		a.Topics = append(a.Topics, kmsg.OffsetDeleteResponseTopic{Topic: t.Topic, Partitions: answers})
	}

	a.ErrorCode = explain(r, g.DeleteOffsets(deleted))
	if a.ErrorCode != 0 {
		a.Topics = nil // An error for the whole request replaces the answers for the partitions.
	}
}

// usedTopics returns for each requested topic whether a member of the group uses it.
func usedTopics(g *kafkasession.Group, requested []kmsg.OffsetDeleteRequestTopic) (map[topic.Name]bool, error) {
	d, err := g.Describe()
	switch {
	case err != nil:
		return nil, err
	case d.Phase == kafkagroup.Dead:
		return nil, errNoGroup
	case len(d.Members) > 0 && d.ProtocolType != groupstate.ConsumerProtocol:
		// Only the metadata of consumers can be read.
		return nil, errNotEmpty
	}

	used := map[topic.Name]bool{}
	for _, t := range requested {
		used[topic.Name(t.Topic)] = false
	}
	note := func(name topic.Name) {
		if _, isRequested := used[name]; isRequested {
			used[name] = true
		}
	}

	g.InTurn(func() {
		for _, m := range d.Members {
			for name := range m.Topics(d.ProtocolType) {
				note(name)
			}

			// The coordinator has matched the regular expressions already, and has given each partition to some member.
			for _, t := range g.ByTopic(append(ownedIDs(&m), d.Targets[m.ID]...)) {
				note(t.Name)
			}
		}
	})

	return used, nil
}
