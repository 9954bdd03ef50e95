package raftnode

import (
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
)

// cachedLog is the log with its newest entries in memory.
type cachedLog struct {
	*raft.LogCache
	log *raftlog.Log

	// pace lets the owner delay each read; it may be nil. raft reads committed entries as fast as it can and queues them
	// for the state machine, up to 128 batches of any size.
	pace func(index uint64)
}

// GetLog implements raft.LogStore. The cache does not learn when the log is trimmed, and must not answer for what is
// gone: a follower would get erased records, or entries for which it has no room, instead of segments.
func (c cachedLog) GetLog(index uint64, out *raft.Log) error {
	if c.pace != nil {
		c.pace(index)
	}
	if first, err := c.log.FirstIndex(); err != nil || index < first {
		return c.log.GetLog(index, out)
	}
	return c.LogCache.GetLog(index, out)
}
