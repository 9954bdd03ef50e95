package memberstate

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// memoryBytesMin is the least memory that limits are scaled to. No node starts with so little. The floor keeps a
// standby from stopping the cluster by claiming a tiny size.
const memoryBytesMin = 128 << 20

// SetMemory says how much memory a node has. Every node holds the whole state, so from the next entry on the limits
// shrink in proportion to the smallest node. Existing state is kept, except that producers may be evicted.
type SetMemory struct {
	Node  string
	Bytes uint64 // 0 means that the node has enough for the default limits
}

func (c *SetMemory) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.UintMax(f, &c.Bytes, apply.MemoryBytesFull)
}

// SetMemory applies the command.
func (m *Machine) SetMemory(c *SetMemory, _ *apply.Effects) apply.Result {
	list := slices.DeleteFunc(slices.Clone(m.memories), func(o SetMemory) bool { return o.Node == c.Node })
	switch {
	case c.Node == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the node has no id"}
	case len(list) >= MembersMax:
		return apply.Result{Status: apply.StatusLimit, Text: fmt.Sprintf("at most %d nodes are remembered", MembersMax)}
	case c.Bytes > 0:
		list = append(list, *c)
	}

	m.memories = list
	return apply.Result{Status: apply.StatusOK}
}

// Memory returns the bytes of a node's last SetMemory, or 0.
func (v *MemberView) Memory(node string) uint64 {
	if i := slices.IndexFunc(v.memories, func(c SetMemory) bool { return c.Node == node }); i >= 0 {
		return v.memories[i].Bytes
	}
	return 0
}

// LeastMemory returns the memory of the smallest node, at most MemoryBytesFull.
func (v *MemberView) LeastMemory() uint64 {
	least := uint64(apply.MemoryBytesFull)
	for _, c := range v.memories {
		if member, _ := v.Member(c.Node); !member.Removed {
			least = min(least, max(c.Bytes, memoryBytesMin))
		}
	}
	return least
}
