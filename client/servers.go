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
	last   int    // index of the server that last accepted the client
	leader string // leader hint, "" if none

	lostServer, lostAt string // the server and the address of the last connection that was lost
}

// order returns all servers, starting with the last good one. A client that publishes tries the leader first, but only
// if it is in the list, because the program decides which servers to use. Other clients do not prefer the leader: when
// a node stops, all its clients would move to the one node that every publish needs.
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

// lost notes that the connection to a server has ended. The next attempt begins with the following server, and the lost
// one no longer counts as the leader.
func (l *serverList) lost(server, address string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = (l.last + 1) % len(l.addrs)
	l.lostServer = server
	l.lostAt = address
	if l.leader == server {
		l.leader = ""
	}
}

func (l *serverList) lastLost() (server, address string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lostServer, l.lostAt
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
