package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// MemoryBytesFull is the memory with which a node can hold all that the default limits allow.
const MemoryBytesFull = 8 << 30

// memoryBytesMin is less than any node starts with. A standby that claims even less must not stop the cluster.
const memoryBytesMin = 128 << 20

// SetMemory says how much memory a node has. Every node holds the whole state, so from the next entry on the limits
// shrink in proportion to the smallest node. What exists is kept, except producers, which may be forgotten.
type SetMemory struct {
	Node  string
	Bytes uint64 // 0 = enough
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

// LargestBatch returns the bytes of the largest blob that was ever stored, unpacked.
func (v *View) LargestBatch() int { return v.largestBatch }

// fitLimits sets the limits for the next entry. They follow from the state alone, so no checkpoint has them.
func (m *Machine) fitLimits() {
	l, least := m.ceilings, m.next.LeastMemory()
	if least < MemoryBytesFull {
		for _, limit := range []*int{&l.Topics, &l.Partitions, &l.Producers, &l.Windows, &l.Batches, &l.IdempotentBatches,
			&l.Groups, &l.Scheduled, &l.PrincipalScheduled, &l.GroupBytes, &l.PrincipalGroupBytes, &l.Transactions,
			&l.TransactionBytes} {
			*limit = max(1, int(uint64(*limit)*least/MemoryBytesFull))
		}
	}
	const idsFull = 2 << 30 // they are small; more of them would only make each checkpoint larger
	l.TransactionalIDs = max(1, int(uint64(l.TransactionalIDs)*min(least, idsFull)/idsFull))
	m.limits, m.producers.limits = l, l
}

func (r *restorer) memory(c *codec.Cursor) error {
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
