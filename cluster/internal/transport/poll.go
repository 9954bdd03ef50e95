package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// pollRepeatInterval is the longest time for which a poll is not sent again.
const pollRepeatInterval = 2 * time.Second

// pollFilter keeps the polls of an idle leader off the network. A poll is a request without entries that is no
// heartbeat. Raft sends one to each follower every 50 to 100 ms (CommitTimeout), even if nothing has changed. A longer
// CommitTimeout would also delay the retry after each failed request.
//
// Raft counts a response as contact, so the filter repeats one only while the node responds to everything else. Once a
// heartbeat is outstanding or has failed, polls are sent again. So the lease of a leader that is cut off lasts at most
// one heartbeat interval longer. Progress, on which reads rely, sees only real responses.
type pollFilter struct {
	mu    sync.Mutex
	nodes map[raft.ServerID]*polledNode // Guarded by mu. Entries are never deleted.
}

// poll has what a poll tells a follower. round is that of Progress.StartMatchRound, whose caller waits for a real
// response.
type poll struct {
	to                     raft.ServerAddress
	term, round            uint64
	lastEntry, commitIndex uint64
}

type polledNode struct {
	outstanding     int  // requests of any kind
	heartbeatFailed bool // the last one

	confirmed   poll // zero if any request has failed since
	confirmedAt time.Time
	response    raft.AppendEntriesResponse
}

// pollOf returns the zero value for a request that is no poll.
func pollOf(to raft.ServerAddress, request *raft.AppendEntriesRequest, round uint64) poll {
	if len(request.Entries) > 0 || request.PrevLogEntry == 0 {
		return poll{}
	}
	return poll{to, request.Term, round, request.PrevLogEntry, request.LeaderCommitIndex}
}

// repeats returns the node's last response if a poll need not be sent.
func (f *pollFilter) repeats(id raft.ServerID, p poll) (_ raft.AppendEntriesResponse, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	n := f.nodes[id]
	if n == nil || p == (poll{}) || p != n.confirmed {
		return raft.AppendEntriesResponse{}, false
	}

	isResponsive := n.outstanding == 0 && !n.heartbeatFailed
	return n.response, isResponsive && time.Since(n.confirmedAt) < pollRepeatInterval
}

// began notes a request that is about to be sent.
func (f *pollFilter) began(id raft.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.nodes[id] == nil {
		f.nodes[id] = new(polledNode)
	}
	f.nodes[id].outstanding++
}

// ended notes the outcome of a request. response is nil unless the node has accepted it.
func (f *pollFilter) ended(id raft.ServerID, p poll, wasHeartbeat bool, response *raft.AppendEntriesResponse) {
	f.mu.Lock()
	defer f.mu.Unlock()

	n := f.nodes[id]
	n.outstanding--
	if wasHeartbeat {
		n.heartbeatFailed = response == nil
	}

	switch {
	case response == nil:
		// The node may have restarted, and lost its commit index.
		n.confirmed = poll{}
	case p != poll{}:
		n.confirmed = p
		n.confirmedAt = time.Now()
		n.response = raft.AppendEntriesResponse{Term: response.Term, LastLog: response.LastLog, Success: true}
	}
}
