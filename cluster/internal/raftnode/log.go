package raftnode

import (
	"slices"

	"github.com/hashicorp/raft"
)

// Servers returns raft's newest configuration, committed or not. It is empty while there is no log.
func (n *Node) Servers() []raft.Server {
	r := n.Raft()
	if r == nil {
		return nil
	}
	return r.GetConfiguration().Configuration().Servers
}

// Voters returns the servers that vote.
func (n *Node) Voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(n.Servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// CommitIndex returns how far the log is committed and on this node's disk. This node has acknowledged nothing beyond.
func (n *Node) CommitIndex() uint64 { return n.DurableIndex(n.Raft().CommitIndex()) }

// DurableIndex lowers a commit index to what is on this node's disk.
func (n *Node) DurableIndex(commit uint64) uint64 {
	if n.async == nil {
		return commit
	}
	return n.async.DurableIndex(commit)
}

// WaitWritten returns when the entry is on this node's disk. It returns an error if writing it failed.
func (n *Node) WaitWritten(index uint64) error {
	if n.async == nil {
		return nil
	}
	return n.async.WaitWritten(index)
}

// LastApplicable returns the last entry up to index that reaches the state machine, or 0 if there is none. raft keeps
// its no-ops and barriers to itself, so waiting until one of those is applied could take for ever.
func (n *Node) LastApplicable(index uint64) uint64 {
	for ; index > 0; index-- {
		var l raft.Log
		if err := n.options.Log.GetLog(index, &l); err != nil { // what is not in the log is in a sealed segment
			h, _ := n.options.Sealed()
			return min(index, h.Point.Index)
		}
		if l.Type == raft.LogCommand || l.Type == raft.LogConfiguration {
			return index
		}
	}
	return 0
}

// Advance turns a full request of this leader into the request for the following entries. It reports false and changes
// nothing if there are none, or they cannot be read.
func (n *Node) Advance(request *raft.AppendEntriesRequest) bool {
	r := n.Running()
	size := len(request.Entries)

	// raft gives Entries the capacity MaxAppendEntries. A request that is not full has reached the end of the log.
	if r == nil || size == 0 || size < cap(request.Entries) {
		return false
	}

	previous := request.Entries[size-1]
	commit := r.CommitIndex()
	entries := make([]*raft.Log, 0, size)
	for index := previous.Index + 1; index <= r.LastIndex() && len(entries) < size; index++ {
		l := new(raft.Log)
		if n.logs.GetLog(index, l) != nil {
			return false
		}
		entries = append(entries, l)
	}

	// Leadership is checked after the reads: a deposed leader may have read the entries of its successor.
	if len(entries) == 0 || !n.Leads(request.Term) {
		return false
	}

	request.PrevLogEntry = previous.Index
	request.PrevLogTerm = previous.Term
	request.Entries = entries
	request.LeaderCommitIndex = commit
	return true
}
