package kafkasession

import (
	"errors"
	"hash/maphash"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ErrForeignPosition is the refusal of KnownTopics.Check.
var ErrForeignPosition = errors.New("the position would delete unread records, and may be from a removed topic of " +
	"this name; restart the consumer, or first reset the group to the earliest offset")

// knownPartitionsMax limits what KnownTopics remembers for one connection.
const knownPartitionsMax = 512

// KnownTopics remembers which topic a connection has meant by a name. A consumer that assigns partitions to itself
// keeps its position if the topic is replaced, or goes to the end. It is no member, so no coordinator can make it start
// anew. The zero value is ready to use.
type KnownTopics struct {
	seed      maphash.Seed
	createdMs map[uint64]int64 // by a hash of group, topic and partition; a restored topic keeps this time

	// TakenForMonitor says that OffsetFetch has withheld a queue's start from this connection. If it is a consumer after
	// all, it may have started at the end.
	TakenForMonitor bool
}

type groupPartition struct {
	group, topic topic.Name
	index        uint32
}

// Note records that the connection has a position in a partition as it is now.
func (k *KnownTopics) Note(g *Group, id topic.PartitionID) {
	key, t := k.lookup(g, id)
	if _, known := k.createdMs[key]; t != nil && (known || len(k.createdMs) < knownPartitionsMax) {
		k.createdMs[key] = t.CreatedMs
	}
}

// Check refuses an offset from outside the group with ErrForeignPosition, if it is for a queue and may be a position in
// an earlier topic of that name. hasEpoch says that the commit names the leader epoch of a record.
func (k *KnownTopics) Check(g *Group, id topic.PartitionID, offset topic.Offset, hasEpoch bool) error {
	key, t := k.lookup(g, id)
	createdMs, known := k.createdMs[key]

	switch {
	case t == nil || !t.Spec.Queue:
		return nil
	case known && t.CreatedMs != createdMs:
		return ErrForeignPosition
	case known || !k.beginsPastUnreadJobs(g, id, offset):
		return nil
	case !g.caller.Node.Replica.IsLeader(): // Clients fetch from the leader, so no other node can judge this.
		return kafkagroup.ErrNotCoordinator
	}

	// A tool that sets offsets has read no record, and means the topic as it is now.
	if fetched, _ := g.caller.Account.HasFetched(id); !fetched && !hasEpoch {
		return nil
	}

	// A new leader may not have applied the group's first commit yet.
	if fail := g.catchUp(); fail != nil {
		return fail
	}
	if k.beginsPastUnreadJobs(g, id, offset) {
		return ErrForeignPosition
	}

	return nil
}

// beginsPastUnreadJobs reports whether an offset would be the group's first in a partition, and would delete jobs that
// the caller's identity is not known to have fetched. Removing a topic removes its offsets, so this recognises an old
// position on any connection.
func (k *KnownTopics) beginsPastUnreadJobs(g *Group, id topic.PartitionID, offset topic.Offset) bool {
	stored, _ := g.Stored()
	if _, committed := stored.Offset(id); committed {
		return false
	}

	c := g.caller
	p, exists := c.Node.Replica.View().Partition(id)
	deletes := exists && offset > p.Low && session.EmptyingQueue.Decide(c.Subject(), p.Topic).Allow

	_, fromStart := c.Account.HasFetched(id)
	return deletes && (!fromStart || k.TakenForMonitor)
}

// lookup returns the key of a partition, and its topic or nil.
func (k *KnownTopics) lookup(g *Group, id topic.PartitionID) (uint64, *topicstate.Topic) {
	if k.createdMs == nil {
		k.seed = maphash.MakeSeed()
		k.createdMs = map[uint64]int64{}
	}

	view := g.caller.Node.Replica.View()
	p, exists := view.Partition(id)
	if !exists {
		return 0, nil
	}

	return maphash.Comparable(k.seed, groupPartition{g.name, p.Topic, p.Index}), view.TopicByIncarnation(p.Incarnation)
}
