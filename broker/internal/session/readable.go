package session

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ReadableTopic checks the right to subscribe to a topic, and looks it up on this node.
func ReadableTopic(c *Caller, text string) (*state.Topic, *request.Error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return nil, request.From(c.Node.Logger, err)
	}
	if fail := c.Allowed(policy.Subscribe, name); fail != nil {
		return nil, fail
	}
	if t, ok := c.Node.Replica.View().Topic(name); ok {
		return t, nil
	}
	return nil, topicNotFound(name)
}

// Readable returns a partition of a topic, with the offsets that this node can read now.
func (n *Node) Readable(t *state.Topic, partition uint32) (state.Partition, *request.Error) {
	if uint64(partition) < uint64(len(t.Partitions)) {
		if p, ok := n.Replica.View().Partition(t.Partitions[partition]); ok {
			p.Low, p.Next = max(p.Low, n.Store.LowOffset(p.ID)), n.Store.NextOffset(p.ID)
			return p, nil
		}
	}
	return state.Partition{}, &request.Error{Code: protocol.CodeNotFound,
		Text: fmt.Sprintf("topic %s has no partition %d", t.Name, partition)}
}
