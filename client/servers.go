package client

import (
	"slices"
	"sync"
)

// serverList picks the order in which servers are tried.
type serverList struct {
	addrs []string

	mu sync.Mutex
	// Guarded by mu.
	last   int    // index of the one that welcomed us last
	leader string // leader hint, "" if none
}

// order returns all servers, from the last good one on; for a client that publishes the leader first, when it is one of
// them. A hint that is not in the list is not followed: the list is the program's word on whom to talk to. Others do
// not go to the leader: when a node ends, all its clients would be at the one node that every publish needs.
func (l *serverList) order(publishes bool) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := slices.Concat(l.addrs[l.last:], l.addrs[:l.last])
	if i := slices.Index(out, l.leader); publishes && i > 0 {
		out = slices.Insert(slices.Delete(out, i, i+1), 0, l.leader)
	}
	return out
}

// welcomed notes the server in use.
func (l *serverList) welcomed(addr string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = max(0, slices.Index(l.addrs, addr))
}

// lost selects the next server for the next attempt. The lost one no longer counts as the leader.
func (l *serverList) lost(addr string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = (l.last + 1) % len(l.addrs)
	if l.leader == addr {
		l.leader = ""
	}
}

// listedLeader is the leader hint if it is one of the servers, else "".
func (l *serverList) listedLeader() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.addrs, l.leader) {
		return ""
	}
	return l.leader
}

// setLeader notes the leader hint.
func (l *serverList) setLeader(addr string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leader = addr
}
