package raftnode

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/peer"
)

// Address returns the address of a node in raft's configuration: NODE@HOST:PORT.
func Address(node, hostPort string) raft.ServerAddress {
	return raft.ServerAddress(node + "@" + hostPort)
}

// SplitAddress is the reverse of Address.
func SplitAddress(a raft.ServerAddress) (node, hostPort string, err error) {
	node, hostPort, ok := strings.Cut(string(a), "@")
	if !ok || node == "" {
		return "", "", fmt.Errorf("%q is no address of a node; it looks like NODE@HOST:PORT", a)
	}
	return node, hostPort, nil
}

// Nodes returns the IDs and addresses of servers. A single node has no address, and is left out.
func Nodes(servers []raft.Server) (list []peer.Node) {
	for _, s := range servers {
		if id, hostPort, err := SplitAddress(s.Address); err == nil {
			list = append(list, peer.Node{ID: id, Address: hostPort})
		}
	}
	return list
}

// Without returns the servers except for a node.
func Without(servers []raft.Server, node string) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return string(s.ID) == node })
}

// Dial opens a link to the node at an address.
func Dial(ctx context.Context, links *peer.Links, to raft.ServerAddress, key peer.Key) (net.Conn, error) {
	node, hostPort, err := SplitAddress(to)
	if err != nil {
		return nil, err
	}
	c, err := links.Dial(ctx, node, hostPort, key)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Find returns the server with the ID of a node.
func Find(servers []raft.Server, node string) (raft.Server, bool) {
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == node })
	if i < 0 {
		return raft.Server{}, false
	}
	return servers[i], true
}

// Contains says whether a node is one of the servers.
func Contains(servers []raft.Server, node string) bool {
	_, found := Find(servers, node)
	return found
}
