package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// MemoryBytesFull is the memory with which a node can hold all that the default limits allow.
const MemoryBytesFull = 8 << 30

// memoryBytesMin is the least memory that limits are scaled to. No node starts with so little. The floor keeps a
// standby from stopping the cluster by claiming a tiny size.
const memoryBytesMin = 128 << 20

// SetMemory says how much memory a node has. Every node holds the whole state, so from the next entry on the limits
// shrink in proportion to the smallest node. Existing state is kept, except that producers may be evicted.
type SetMemory struct {
	Node  string
	Bytes uint64 // 0 means that the node has enough for the default limits
}

func (c *SetMemory) fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.UintMax(f, &c.Bytes, MemoryBytesFull)
}

func (m *Machine) onSetMemory(c *SetMemory, _ *Effects) Result {
	list := slices.DeleteFunc(slices.Clone(m.next.memories), func(o SetMemory) bool { return o.Node == c.Node })
	switch {
	case c.Node == "":
		return Result{Status: StatusInvalid, Text: "the node has no id"}
	case len(list) >= membersMax:
		return Result{Status: StatusLimit, Text: fmt.Sprintf("at most %d nodes are remembered", membersMax)}
	case c.Bytes > 0:
		list = append(list, *c)
	}

	m.next.memories = list
	return Result{Status: StatusOK}
}

// Memory returns the bytes of a node's last SetMemory, or 0.
func (v *View) Memory(node string) uint64 {
	if i := slices.IndexFunc(v.memories, func(c SetMemory) bool { return c.Node == node }); i >= 0 {
		return v.memories[i].Bytes
	}
	return 0
}

// LeastMemory returns the memory of the smallest node, at most MemoryBytesFull.
func (v *View) LeastMemory() uint64 {
	least := uint64(MemoryBytesFull)
	for _, c := range v.memories {
		if member, _ := v.Member(c.Node); !member.Removed {
			least = min(least, max(c.Bytes, memoryBytesMin))
		}
	}
	return least
}

// LargestBatch returns the uncompressed size of the records of the largest batch that was ever stored.
func (v *View) LargestBatch() int { return v.largestBatch }

// fitLimits scales the limits for the next entry to the memory of the smallest node. They can be derived from the
// state, so checkpoints do not store them.
func (m *Machine) fitLimits() {
	l := m.ceilings
	least := m.next.LeastMemory()
	if least < MemoryBytesFull {
		for _, limit := range []*int{&l.Topics, &l.Partitions, &l.Producers, &l.Windows, &l.Batches, &l.IdempotentBatches,
			&l.Groups, &l.Scheduled, &l.PrincipalScheduled, &l.GroupBytes, &l.PrincipalGroupBytes, &l.Transactions,
			&l.TransactionBytes} {
			*limit = max(1, int(uint64(*limit)*least/MemoryBytesFull))
		}
	}

	// Idle transactional ids are small, so 2 GiB of memory already allow the full number. More of them would only make
	// each checkpoint larger.
	const idsFull = 2 << 30
	l.TransactionalIDs = max(1, int(uint64(l.TransactionalIDs)*min(least, idsFull)/idsFull))

	m.limits = l
	m.producers.limits = l

	// Kafka's producers spread their records over all partitions, so they need many windows, with few batches in each.
	m.kafkaProducers.limits = Limits{Windows: min(2*l.Windows, m.ceilings.Windows), Batches: l.Batches / 4}
}

func (r *restorer) readMemory(c *codec.Cursor) error {
	var s SetMemory
	if !read(c, s.fields) {
		return nil
	}

	v := &r.m.next
	if s.Node == "" || s.Bytes == 0 || v.Memory(s.Node) > 0 || len(v.memories) >= membersMax {
		return checkpointError("the memory of node %q has no node or size, appears twice or is one too many", s.Node)
	}

	v.memories = append(v.memories, s)
	return nil
}
