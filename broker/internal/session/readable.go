package session

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// readableTopic checks a right on a topic, and looks it up on this node.
func (c *Caller) readableTopic(r Right, text string) (*state.Topic, *apierror.Error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return nil, apierror.From(c.Node.Logger, err)
	}
	if fail := c.Require(r, name); fail != nil {
		return nil, fail
	}
	if t, ok := c.Node.Replica.View().Topic(name); ok {
		return t, nil
	}
	return nil, topicNotFound(name)
}

// readable returns a partition of a topic, with the offsets that this node can read now.
func (n *Node) readable(t *state.Topic, partition uint32) (state.Partition, *apierror.Error) {
	if uint64(partition) < uint64(len(t.Partitions)) {
		if p, ok := n.Replica.View().Partition(t.Partitions[partition]); ok {
			p.Next = n.Store.NextOffset(p.ID)
			return p, nil
		}
	}
	return state.Partition{}, apierror.New(protocol.CodeNotFound,
		fmt.Sprintf("topic %s has no partition %d", t.Name, partition))
}

// ReadableTopic is a topic whose offsets the caller may ask for.
type ReadableTopic struct {
	caller *Caller
	topic  *state.Topic
}

// ReadableTopic checks the right of the request on a topic, and looks it up on this node.
func (a *Access) ReadableTopic(text string) (ReadableTopic, *apierror.Error) {
	t, fail := a.caller.readableTopic(a.right, text)
	return ReadableTopic{a.caller, t}, fail
}

// Partition returns a partition, with the offsets that this node can read now.
func (t ReadableTopic) Partition(index uint32) (state.Partition, *apierror.Error) {
	return t.caller.Node.readable(t.topic, index)
}

// Stable returns the last stable offset of a partition that exists.
func (t ReadableTopic) Stable(index uint32) topic.Offset {
	return t.caller.Node.stableEnd(t.topic.Partitions[index])
}
