package broker

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Every node serves clients; what they write goes to the leader.

const (
	// servingEvery is how often a node checks that its policy is recent enough, and that its disk answers.
	servingEvery = 100 * time.Millisecond

	// quorumWait is how long a node serves clients without a leader; see docs/internals/identity.md.
	quorumWait = 10 * time.Second
)

// leadership is what a node knows of the leader. Owned by Run.
type leadership struct {
	changed   <-chan struct{}  // closed when the leader changes
	lost      <-chan time.Time // fires after quorumWait without a leader; nil while there is one
	announced string           // the leader last announced to clients
	refuses   bool             // this node serves nobody
}

// leader is where clients reach the leader, "" if that is not known.
func (s *Server) leader() string {
	if _, self := s.node.Replica.Leader(); self {
		return s.advertiseClient
	}
	return s.node.Replica.LeaderClient()
}

// followLeader tells clients of a new leader, or of its new address.
func (s *Server) followLeader(l *leadership) {
	now, changed := s.node.Replica.Leadership().Watch()
	l.changed = changed
	if now.ID != "" {
		l.lost = nil
	} else if l.lost == nil {
		l.lost = time.After(quorumWait)
	}

	if now := s.leader(); now != "" && now != l.announced {
		l.announced = now
		s.eachConn(func(c *conn) { c.out.Push(&protocol.Event{Type: protocol.EventLeader, Text: now}, 0) })
	}
}

// checkAuthority ends the connections of clients when this node may not serve them any more.
func (s *Server) checkAuthority(l *leadership) {
	refuses := s.node.Authority.Started() && !s.node.Authority.Valid()
	switch {
	case refuses && !l.refuses:
		s.node.Logger.Warn("this node has stopped serving clients; for the reason, see: waxwing cluster status",
			"leader_known", l.lost == nil)
	case !refuses && l.refuses:
		s.node.Logger.Warn("this node serves clients again")
	}
	l.refuses = refuses

	if refuses { // Do this at every check, to include clients that have connected meanwhile.
		s.node.EndWithoutQuorum()
	}
}

// noQuorumFeature in HELLO means that the client wants the cluster status, even from a node without a leader.
const noQuorumFeature = "no_quorum"
