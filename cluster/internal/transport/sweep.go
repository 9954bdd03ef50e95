package transport

import (
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

var errNoMember = errors.New("no member has this address")

// sweeper closes the idle links to addresses that have left the configuration. Raft's pools would keep them forever,
// each with a buffer of 256 KiB, and a replaced node always has a new address.
type sweeper struct {
	pools   []*raft.NetworkTransport
	servers func() []raft.Server

	isSweeping sync.Map // a bool for each raft.ServerAddress that the pools may have links to
}

// beforeDial sweeps the pools, which only a dial can make grow. It refuses an address that is being swept.
func (s *sweeper) beforeDial(to raft.ServerAddress) error {
	if isSweeping, _ := s.isSweeping.LoadOrStore(to, false); isSweeping.(bool) {
		return errNoMember
	}

	servers := s.servers()
	for key := range s.isSweeping.Range {
		address := key.(raft.ServerAddress)
		isMember := slices.ContainsFunc(servers, func(server raft.Server) bool { return server.Address == address })
		if address != to && !isMember && s.isSweeping.CompareAndSwap(address, false, true) {
			s.sweep(address)
			s.isSweeping.Delete(address)
		}
	}
	return nil
}

// sweep takes the links to an address from the pools, until each has to dial. CloseStreams would also close the links
// that carry the heartbeats to other nodes, and reopening those can take longer than the leader's lease.
func (s *sweeper) sweep(address raft.ServerAddress) {
	for _, pool := range s.pools {
		for {
			link, err := pool.AppendEntriesPipeline("", address)
			if err != nil {
				break
			}
			_ = link.Close()
		}
	}
}
