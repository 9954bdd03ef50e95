package broker

import (
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/protocol"
)

// announcedMembers is what a node has told its clients about the voters.
type announcedMembers struct {
	// mu is held while a list is read and queued, so that no client gets an older list after a newer one.
	mu   sync.Mutex
	list protocol.Members // Guarded by mu. It is empty while the node has none to offer.
}

// followMembers tells clients if the voters or their addresses have changed.
func (s *Server) followMembers() {
	s.members.mu.Lock()
	defer s.members.mu.Unlock()

	// A node that is out of touch with the leader would replace the good list of a client by an old one.
	var addresses []string
	if s.node.Authority.Valid() {
		addresses = s.node.Replica.ClientAddresses()
	}
	if slices.Equal(addresses, s.members.list.Addresses) {
		return
	}

	s.members.list = protocol.Members{Cluster: s.node.Replica.View().ClusterID(), Addresses: addresses}
	s.eachConn(s.sendMembersLocked)
}

// subscribeToMembers sends a client the current list, and all later ones.
func (s *Server) subscribeToMembers(c *conn) {
	s.followMembers()

	s.members.mu.Lock()
	defer s.members.mu.Unlock()

	c.wantsMembers = true
	s.sendMembersLocked(c)
}

func (s *Server) sendMembersLocked(c *conn) {
	if c.wantsMembers && len(s.members.list.Addresses) > 0 {
		c.out.Push(&s.members.list, 0)
	}
}
