package broker

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Every node serves clients; what they write goes to the leader.

const (
	leaderEvery = 100 * time.Millisecond // how often a node looks who leads
	quorumWait  = 10 * time.Second       // without a leader for so long a node serves nobody (docs/design.md section 3)
)

// leadership is what a node knows of the leader. Owned by Run.
type leadership struct {
	seen    time.Time // when there was one
	told    string    // what clients were told
	refuses bool      // this node serves nobody
}

// leader is where clients reach the leader, "" if that is not known.
func (s *Server) leader() string {
	if _, self := s.node.Replica.Leader(); self {
		return s.advertiseClient
	}
	return s.node.Replica.LeaderClient()
}

// followLeader tells clients of a new leader, and ends their connections when this node may not serve them any more.
func (s *Server) followLeader(l *leadership, now time.Time) {
	if id, _ := s.node.Replica.Leader(); id != "" {
		l.seen = now
	}
	if now.Sub(l.seen) >= quorumWait { // what was confirmed before is not enough once there is a leader again
		s.node.Authority.Expire()
	}
	refuses := s.node.Authority.Started() && !s.node.Authority.Valid()
	if refuses != l.refuses {
		l.refuses = refuses
		s.node.Logger.Warn("clients are served", "now", !refuses, "leader_seen", now.Sub(l.seen).Round(time.Millisecond))
	}
	if refuses { // also those that came in meanwhile
		s.node.EndWithoutQuorum()
		return
	}
	if now := s.leader(); now != "" && now != l.told {
		l.told = now
		s.eachConn(func(c *conn) { c.out.Push(&protocol.Event{Type: protocol.EventLeader, Text: now}, 0) })
	}
}

// noQuorumFeature of HELLO: the client wants to know how the cluster is doing, also from a node without a leader.
const noQuorumFeature = "no_quorum"
