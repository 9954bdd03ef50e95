package membership

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
)

// JoinList names the nodes that a new node looks for, itself among them.
type JoinList struct {
	Nodes  []peer.Node
	Expect int // how many nodes begin a cluster: all of the list; 0 = this node waits to be added to one

	found atomic.Pointer[string] // a node that has shown a log while this one had none
}

// Found names a node that has a log, if this node has met one while it was empty. It then never begins a cluster.
func (l *JoinList) Found() string {
	if node := l.found.Load(); node != nil {
		return *node
	}
	return ""
}

// Contains says whether a node is in the list.
func (l *JoinList) Contains(node string) bool {
	return slices.ContainsFunc(l.Nodes, func(n peer.Node) bool { return n.ID == node })
}

// Address returns the address of a node of the list.
func (l *JoinList) Address(node string) string {
	i := slices.IndexFunc(l.Nodes, func(n peer.Node) bool { return n.ID == node })
	return l.Nodes[i].Address
}

func (l *JoinList) sorted() []peer.Node {
	return slices.SortedFunc(slices.Values(l.Nodes), func(a, b peer.Node) int { return strings.Compare(a.ID, b.ID) })
}

// digest identifies the list by the IDs in it.
func (l *JoinList) digest() string {
	h := sha256.New()
	for _, n := range l.sorted() {
		fmt.Fprintln(h, n.ID)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Bootstrap returns what a node tells others when it opens a link: the digest of its list while it has no log and waits
// to begin a cluster, else "".
func (l *JoinList) Bootstrap(n *raftnode.Node) string {
	if l.Expect == 0 || l.Found() != "" || len(n.Servers()) > 0 {
		return ""
	}
	return l.digest()
}
