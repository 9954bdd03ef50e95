package transport

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
)

// sendFunc sends an AppendEntries request to a node at an address.
type sendFunc func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error

// commitIndexSender sends followers the commit index as soon as it has grown. raft itself sends it with the next
// entries, or 50 to 100 ms later (CommitTimeout); until then a follower would not show a record that was acknowledged.
//
// It sends the request that raft would send later: an AppendEntries without entries, after the last entry that the
// follower has acknowledged (docs/internals/raft.md). It sends nothing while raft has entries for the follower, since
// they carry the commit index, and nothing to a follower on which no reader waits (commitwatch.go). The exception is a
// request that takes long to arrive (overtake).
type commitIndexSender struct {
	node *raftnode.Node
	send sendFunc
	work sync.WaitGroup

	mu        sync.Mutex
	closed    bool                              // Guarded by mu.
	followers map[raft.ServerID]*followerCommit // Guarded by mu. Entries are never deleted.
	listening map[raft.ServerID]int             // Guarded by mu. Open links with CommitLink, by node.
}

func newCommitIndexSender(n *raftnode.Node, send sendFunc) *commitIndexSender {
	return &commitIndexSender{node: n, send: send, followers: map[raft.ServerID]*followerCommit{},
		listening: map[raft.ServerID]int{}}
}

// followerCommit is what a follower knows of the commit index, in one term in which this node leads. Guarded by
// commitIndexSender.mu.
type followerCommit struct {
	id      raft.ServerID
	address raft.ServerAddress
	request raft.AppendEntriesRequest // the next one; its previous entry is the last that the follower has acknowledged
	busy    int                       // unanswered requests of raft that carry entries
	sending bool                      // sendLoop runs
}

// began notes a request that raft is about to send.
func (s *commitIndexSender) began(id raft.ServerID, to raft.ServerAddress, r *raft.AppendEntriesRequest) {
	if r.Term == 0 { // a query by Transport.LastIndex, not a request of a leader
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.followers[id]
	if f == nil || r.Term > f.request.Term {
		f = &followerCommit{id: id, request: raft.AppendEntriesRequest{RPCHeader: r.RPCHeader, Term: r.Term}}
		s.followers[id] = f
	}

	if r.Term == f.request.Term {
		f.address = to
		f.request.LeaderCommitIndex = max(f.request.LeaderCommitIndex, r.LeaderCommitIndex)
		f.busy += min(len(r.Entries), 1)
	}
}

// ended notes the answer to a request of raft.
func (s *commitIndexSender) ended(id raft.ServerID, r *raft.AppendEntriesRequest, acknowledged bool) {
	if len(r.Entries) == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.followers[id]
	if f == nil || r.Term != f.request.Term {
		return
	}

	f.busy--
	if last := r.Entries[len(r.Entries)-1]; acknowledged && last.Index > f.request.PrevLogEntry {
		f.request.PrevLogEntry = last.Index
		f.request.PrevLogTerm = last.Term
	}
	s.wakeLocked(f)
}

// onCommit is called after the commit index has grown. It does not block.
func (s *commitIndexSender) onCommit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.followers {
		s.wakeLocked(f)
	}
}

// isBusy reports whether entries are on their way to a follower.
func (s *commitIndexSender) isBusy(id raft.ServerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.followers[id]
	return f != nil && f.busy > 0
}

// overtake sends the commit index past a request that takes long to arrive. Otherwise the follower could not apply the
// entries that it has, and behind a leader with a narrow link all followers would count as far behind.
func (s *commitIndexSender) overtake(id raft.ServerID) {
	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.followers[id]
	if f == nil || f.sending {
		return
	}
	commit := s.commitLocked(f)
	if commit == 0 {
		return
	}

	f.request.LeaderCommitIndex = max(f.request.LeaderCommitIndex, commit)
	f.sending = true
	s.work.Go(func() { s.sendLoop(f) })
}

// listen counts the open links with CommitLink of a node.
func (s *commitIndexSender) listen(node string, by int) {
	id := raft.ServerID(node)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listening[id] += by
	if s.listening[id] == 0 {
		delete(s.listening, id)
	} else if f := s.followers[id]; f != nil {
		s.wakeLocked(f)
	}
}

// wakeLocked starts sendLoop if a follower listens and does not know the commit index yet.
func (s *commitIndexSender) wakeLocked(f *followerCommit) {
	if s.listening[f.id] > 0 && !f.sending && s.nextLocked(f) {
		f.sending = true
		s.work.Go(func() { s.sendLoop(f) })
	}
}

// sendLoop sends requests one at a time until the follower knows the commit index. After an error it leaves that to
// raft.
func (s *commitIndexSender) sendLoop(f *followerCommit) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for more := true; more; {
		to, request := f.address, f.request
		request.LeaderCommitIndex = min(request.LeaderCommitIndex, request.PrevLogEntry) // began may have raised it
		s.mu.Unlock()
		err := s.send(f.id, to, &request, new(raft.AppendEntriesResponse))
		s.mu.Lock()
		more = err == nil && s.nextLocked(f)
	}
	f.sending = false
}

// nextLocked prepares the next request, if the follower does not know the commit index and raft will not send it now.
func (s *commitIndexSender) nextLocked(f *followerCommit) bool {
	if f.busy > 0 {
		return false
	}

	// If the log has more entries for the follower, raft sends them now, together with the commit index.
	commit := s.commitLocked(f)
	if commit <= f.request.LeaderCommitIndex || s.node.Raft().LastIndex() > f.request.PrevLogEntry {
		return false
	}

	f.request.LeaderCommitIndex = commit
	return true
}

// commitLocked returns the commit index that a follower may be told, or 0 if there is none. Two rules keep a follower
// from applying entries that were never committed:
//
//   - The commit index never goes beyond the follower's acknowledgement: later entries in its log may come from
//     an earlier leader.
//   - It is read before the check that this node still leads, so it belongs to the log that was acknowledged.
func (s *commitIndexSender) commitLocked(f *followerCommit) uint64 {
	r := s.node.Running()
	if s.closed || r == nil {
		return 0
	}

	commit := min(s.node.DurableIndex(r.CommitIndex()), f.request.PrevLogEntry)
	if r.State() != raft.Leader || r.CurrentTerm() != f.request.Term {
		return 0
	}
	return commit
}

// close waits for sendLoop. A pending request ends with its link.
func (s *commitIndexSender) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.work.Wait()
}
