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

func (mm *memberMachine) onSetMemory(c *SetMemory, _ *Effects) Result {
	list := slices.DeleteFunc(slices.Clone(mm.memories), func(o SetMemory) bool { return o.Node == c.Node })
	switch {
	case c.Node == "":
		return Result{Status: StatusInvalid, Text: "the node has no id"}
	case len(list) >= membersMax:
		return Result{Status: StatusLimit, Text: fmt.Sprintf("at most %d nodes are remembered", membersMax)}
	case c.Bytes > 0:
		list = append(list, *c)
	}

	mm.memories = list
	return Result{Status: StatusOK}
}

// Memory returns the bytes of a node's last SetMemory, or 0.
func (v *memberView) Memory(node string) uint64 {
	if i := slices.IndexFunc(v.memories, func(c SetMemory) bool { return c.Node == node }); i >= 0 {
		return v.memories[i].Bytes
	}
	return 0
}

// LeastMemory returns the memory of the smallest node, at most MemoryBytesFull.
func (v *memberView) LeastMemory() uint64 {
	least := uint64(MemoryBytesFull)
	for _, c := range v.memories {
		if member, _ := v.Member(c.Node); !member.Removed {
			least = min(least, max(c.Bytes, memoryBytesMin))
		}
	}
	return least
}
