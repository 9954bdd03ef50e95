package raftnode

import "github.com/hashicorp/raft"

// pacedLog lets its owner delay each read of raft. raft reads committed entries as fast as it can and queues them for
// the state machine, up to 128 batches of any size.
type pacedLog struct {
	*raft.LogCache
	pace func(index uint64)
}

// GetLog implements raft.LogStore.
func (p pacedLog) GetLog(index uint64, out *raft.Log) error {
	p.pace(index)
	return p.LogCache.GetLog(index, out)
}
