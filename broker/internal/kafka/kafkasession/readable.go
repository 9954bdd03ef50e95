package kafkasession

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// readableTopic checks a right on a topic, and looks it up on this node.
func readableTopic(c *session.Caller, right session.Right, text string) (*topicstate.Topic, *apierror.Error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return nil, apierror.From(c.Node.Logger, err)
	}
	if fail := c.Require(right, name); fail != nil {
		return nil, fail
	}
	if t, ok := c.Node.Replica.View().Topic(name); ok {
		return t, nil
	}
	return nil, session.TopicNotFound(name)
}

// readablePartition returns a partition of a topic, with the offsets that this node can read now.
func readablePartition(n *session.Node, t *topicstate.Topic, partition uint32) (topicstate.Partition, *apierror.Error) {
	if uint64(partition) < uint64(len(t.Partitions)) {
		if p, ok := n.Replica.View().Partition(t.Partitions[partition]); ok {
			p.Next = n.Store.NextOffset(p.ID)
			return p, nil
		}
	}
	return topicstate.Partition{}, apierror.New(protocol.CodeNotFound,
		fmt.Sprintf("topic %s has no partition %d", t.Name, partition))
}

// ReadableTopic is a topic whose offsets the caller may ask for.
type ReadableTopic struct {
	caller *session.Caller
	topic  *topicstate.Topic
}

// OpenTopic checks the right of the request on a topic, and looks it up on this node.
func OpenTopic(a *session.Access, text string) (ReadableTopic, *apierror.Error) {
	c, right := session.CallerOf(a)
	t, fail := readableTopic(c, right, text)
	return ReadableTopic{c, t}, fail
}

// Partition returns a partition, with the offsets that this node can read now.
func (t ReadableTopic) Partition(index uint32) (topicstate.Partition, *apierror.Error) {
	return readablePartition(t.caller.Node, t.topic, index)
}

// Stable returns the last stable offset of a partition that exists.
func (t ReadableTopic) Stable(index uint32) topic.Offset {
	return t.caller.Node.StableEnd(t.topic.Partitions[index])
}
