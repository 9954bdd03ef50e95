package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
)

// fitMemory lowers caches, queues and limits to their shares of Limits.MemoryBytes. It never raises one. Each has a
// fixed share, so that no stage can use up the memory that the next one needs. docs/internals/limits.md has the table,
// and docs/internals/resources.md the reasons.
func (o *Options) fitMemory() error {
	o.Limits = o.Limits.Fitted()
	l := &o.Limits
	memory := o.Limits.MemoryBytes
	if memory == 0 {
		return nil
	}

	if least := l.LeastMemory(); memory < least {
		return optionsError{fmt.Errorf("the node may use %v of memory, but needs %v with limits.batch_bytes of %v; "+
			"raise the memory limit of its container or service, and node.memory_bytes if that is set",
			units.Bytes(memory), units.Bytes(least), units.Bytes(l.BatchBytes))}
	}

	s, r := &o.Storage, &o.Replica
	s.TailBytes = min(cmp.Or(s.TailBytes, storage.TailBytesDefault), int64(memory/16))
	s.QueueBytes = min(cmp.Or(s.QueueBytes, storage.QueueBytesDefault), int64(memory/10))
	s.OpenSegments = min(storage.OpenSegmentsDefault, memory/(4<<20))
	s.MappedBytes = min(storage.MappedBytesDefault, 16*int64(memory))
	s.IndexBytes = min(storage.IndexBytesDefault, int64(memory/32))
	s.SealAtOnce = memory < 1<<30 // Each segment that waits to be sealed takes 10 to 20 MiB.

	r.AppendEntries = min(cluster.AppendEntriesDefault, memory/32/session.UsualBatchBytes, memory/16/l.BatchBytes)
	r.CleanerKeys = min(cluster.CleanerKeysDefault, memory/1024)
	r.TierCacheBytes = min(tier.CacheBytesDefault, memory/16)
	r.TierUploads = min(cluster.TierUploadsDefault, max(memory/(128<<20), 1))

	all, each := l.ConnectionsMax()
	l.Connections = min(l.Connections, all)
	l.ConnectionsPerIdentity = min(l.ConnectionsPerIdentity, each)
	l.HandshakesAtOnce = min(l.HandshakesAtOnce, memory/(2<<20))
	return nil
}

// registerMemory writes the memory of this node into the replicated state if it has changed, so that all nodes lower
// their limits for topics, producers and groups at the same entry.
func (n *Node) registerMemory(ctx context.Context) error {
	c := &memberstate.SetMemory{Node: n.options.ID, Bytes: uint64(n.options.Limits.MemoryBytes)}
	if c.Bytes >= apply.MemoryBytesFull { // This much memory lowers no limit, so it counts as unlimited.
		c.Bytes = 0
	}
	return n.register(ctx, "the memory limit", state.Encode(c),
		func() bool { return n.store.Replica.View().Memory(c.Node) == c.Bytes })
}
