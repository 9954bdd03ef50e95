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

// raft limits a request only by its number of entries, which must be low so that the largest ones fit into memory. A
// follower syncs each request, so with small entries it would fall behind. Their requests are filled up to this size.
const fillBytes = 256 << 10

// Fill adds the following entries to a full request of this leader, as far as they fit into fillBytes. raft reads from
// the request where to continue.
func (n *Node) Fill(request *raft.AppendEntriesRequest) {
	r := n.Running()
	if r == nil || !isFull(request) {
		return
	}

	entries := request.Entries
	bytes := 0
	for _, l := range entries {
		bytes += len(l.Data)
	}

	for index := entries[len(entries)-1].Index + 1; bytes < fillBytes && index <= r.LastIndex(); index++ {
		l := new(raft.Log)
		if n.logs.GetLog(index, l) != nil {
			break
		}

		// A large entry waits for the next request, so that a follower without room for it still gets the small ones.
		bytes += len(l.Data)
		if bytes <= fillBytes {
			entries = append(entries, l)
		}
	}

	// Leadership is checked after the reads: a deposed leader may have read the entries of its successor.
	if n.Leads(request.Term) {
		request.Entries = slices.Clip(entries)
	}
}

// isFull reports whether entries may follow those of a request. raft gives Entries the capacity MaxAppendEntries, so a
// request with room has reached the end of the log.
func isFull(request *raft.AppendEntriesRequest) bool {
	return len(request.Entries) > 0 && len(request.Entries) == cap(request.Entries)
}

// Advance turns a full request of this leader into the request for the following entries, of at most size entries.
// It reports false and changes nothing if there are none, or they cannot be read.
func (n *Node) Advance(request *raft.AppendEntriesRequest, size int) bool {
	r := n.Running()
	if r == nil || !isFull(request) {
		return false
	}

	previous := request.Entries[len(request.Entries)-1]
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
