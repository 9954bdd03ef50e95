package raftnode

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/peer"
)

// Address returns the address of a node with any disk: NODE@HOST:PORT.
func Address(node, hostPort string) raft.ServerAddress { return DiskAddress(node, "", hostPort) }

// DiskAddress returns the address of a member in raft's configuration: NODE/DISK@HOST:PORT. raft counts only answers to
// requests that it has sent to such an address, and Dial reaches no other disk. So a new disk never votes or
// acknowledges in the name of an old one, however old the configuration of the asking node is. A disk that is not known
// yet is "".
func DiskAddress(node, disk, hostPort string) raft.ServerAddress {
	if disk != "" {
		node += "/" + disk
	}
	return raft.ServerAddress(node + "@" + hostPort)
}

// SplitAddress is the reverse of Address.
func SplitAddress(a raft.ServerAddress) (node, hostPort string, err error) {
	member, hostPort, ok := strings.Cut(string(a), "@")
	node, _, _ = strings.Cut(member, "/")
	if !ok || node == "" {
		return "", "", fmt.Errorf("%q is not the address of a node; write NODE@HOST:PORT", a)
	}
	return node, hostPort, nil
}

// Disk returns the disk that an address names, or "".
func Disk(a raft.ServerAddress) string {
	member, _, _ := strings.Cut(string(a), "@")
	_, disk, _ := strings.Cut(member, "/")
	return disk
}

// OtherDiskError says that a member has answered with another disk than the one that it is known by.
type OtherDiskError struct {
	Node, Disk string
	Empty      bool // see peer.IsEmpty
}

func (e *OtherDiskError) Error() string {
	if e.Empty {
		return fmt.Sprintf("node %[1]s has lost its disk, and may not vote with the empty one; unless "+
			"cluster.replace_lost_nodes is set, run: waxwing cluster replace %[1]s", e.Node)
	}

	// This node may be the one that is behind, so it cannot advise deleting anything.
	return fmt.Sprintf("node %s has another disk than the one it is known by; if it was replaced, this ends once all "+
		"nodes have caught up. Otherwise start it with its own disk, or see docs/runbooks/nodes.md", e.Node)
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

// Dial opens a link to the node at an address. If the node has another disk, the error is an *OtherDiskError.
func Dial(ctx context.Context, links *peer.Links, to raft.ServerAddress, key peer.Key) (*peer.Conn, error) {
	node, hostPort, err := SplitAddress(to)
	if err != nil {
		return nil, err
	}

	c, err := links.Dial(ctx, node, hostPort, key)
	if err != nil {
		return nil, err
	}
	if h, disk := c.Hello(), Disk(to); disk != "" && disk != h.Disk {
		c.Close()
		return nil, &OtherDiskError{node, h.Disk, peer.IsEmpty(h)}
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
