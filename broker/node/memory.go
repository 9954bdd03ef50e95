package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
)

// fitMemory lowers caches, queues and limits to their parts of Limits.MemoryBytes. docs/reference/limits.md has the table.
func (o *Options) fitMemory() error {
	o.Limits = o.Limits.Fitted()
	l := &o.Limits
	all := o.Limits.MemoryBytes
	if all == 0 {
		return nil
	}

	if least := l.LeastMemory(); all < least {
		return optionsError{fmt.Errorf("the node may use %v of memory, but needs %v with limits.batch_bytes of %v; "+
			"raise the memory limit of its container or service, and node.memory_bytes if that is set",
			units.Bytes(all), units.Bytes(least), units.Bytes(l.BatchBytes))}
	}

	s, r := &o.Storage, &o.Replica
	s.TailBytes = min(cmp.Or(s.TailBytes, storage.TailBytesDefault), int64(all/16))
	s.QueueBytes = min(cmp.Or(s.QueueBytes, storage.QueueBytesDefault), int64(all/10))
	s.OpenSegments = min(storage.OpenSegmentsDefault, all/(4<<20))
	s.MappedBytes = min(storage.MappedBytesDefault, 16*int64(all))
	s.IndexBytes = min(storage.IndexBytesDefault, int64(all/32))
	s.SealAtOnce = all < 1<<30
	r.AppendEntries = min(cluster.AppendEntriesDefault, all/32/session.UsualBatchBytes, all/16/l.BatchBytes)
	r.CleanerKeys = min(cluster.CleanerKeysDefault, all/1024)
	r.TierCacheBytes = min(tier.CacheBytesDefault, all/16)
	r.TierUploads = min(cluster.TierUploadsDefault, max(all/(128<<20), 1))
	l.Connections = min(l.Connections, all/(256<<10))
	l.ConnectionsPerIdentity = min(l.ConnectionsPerIdentity, all/(512<<10))
	l.HandshakesAtOnce = min(l.HandshakesAtOnce, all/(2<<20))
	return nil
}

// registerMemory writes the memory of this node into the replicated state if it has changed, so that all nodes lower
// their limits for topics, producers and groups at the same entry.
func (n *Node) registerMemory(ctx context.Context) error {
	c := &state.SetMemory{Node: n.options.ID, Bytes: uint64(n.options.Limits.MemoryBytes)}
	if c.Bytes >= state.MemoryBytesFull {
		c.Bytes = 0
	}
	return n.register(ctx, "the memory limit", state.Encode(c),
		func() bool { return n.store.Replica.View().Memory(c.Node) == c.Bytes })
}
