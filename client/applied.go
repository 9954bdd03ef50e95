package client

import (
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol"
)

// appliedIn returns the highest raft index that the client has seen in the answers of a cluster. Indexes of different
// clusters cannot be compared.
func (c *Client) appliedIn(cluster string) *atomic.Uint64 {
	index, _ := c.applied.LoadOrStore(cluster, new(atomic.Uint64))
	return index.(*atomic.Uint64)
}

// after returns the index that a read must include: everything acknowledged to any client or, for a local read,
// the highest index that this client has seen of the cluster that it is connected to.
func (c *Client) after(local bool) uint64 {
	if !local {
		return protocol.AfterLinearizable
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.appliedIn(c.last.welcome.Cluster).Load()
}

// sawApplied notes the raft index of an answer, unless a higher one is known. Later local reads wait for this index, so
// the client reads its own writes on any node.
func (s *session) sawApplied(index uint64) {
	for {
		old := s.applied.Load()
		if old >= index || s.applied.CompareAndSwap(old, index) {
			return
		}
	}
}

// appliedOf returns the raft index in an answer, or 0.
func appliedOf(answer protocol.Message) uint64 {
	switch m := answer.(type) {
	case *protocol.OK:
		return m.Applied
	case *protocol.Topic:
		return m.Applied
	case *protocol.Subscribed:
		return m.Applied
	case *protocol.Settled:
		return m.Applied
	case *protocol.ConsumerGroup:
		return m.Applied
	case *protocol.GroupPlan:
		return m.Applied
	case *protocol.DeadRecords:
		return m.Applied
	case *protocol.RecordsChanged:
		return m.Applied
	case *protocol.Policy:
		return m.Applied
	case *protocol.Revoked:
		return m.Applied
	}
	return 0
}
