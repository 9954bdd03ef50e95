package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Recover turns a cluster whose majority is lost for good into a new one with Node as its only member and the id
// Cluster. Every other node that is known or named in Lost gets a tombstone, and all ticket keys are deleted.
// Node is no standby any more. Everything else stays. From is the old cluster id; on another cluster the command
// changes nothing.
type Recover struct {
	From    string
	Cluster string
	Node    string
	Lost    []string // nodes of raft's configuration; the state may not know them
}

func (c *Recover) fields(f *codec.Fields) {
	codec.Str(f, &c.From, clusterIDBytesMax)
	codec.Str(f, &c.Cluster, clusterIDBytesMax)
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.List(f, &c.Lost, membersMax, func(f *codec.Fields, node *string) { codec.Str(f, node, nodeBytesMax) })
}

// IsRecovery reports whether an entry starts with a Recover.
func IsRecovery(b []byte) bool {
	in, err := openEntry(b)
	if err != nil {
		return false
	}
	cmd, ok, err := in.next()
	return err == nil && ok && CommandKind(cmd) == CommandRecover
}

func (m *Machine) onRecover(c *Recover, e *Effects) Result {
	own, there := m.next.members.get(c.Node)
	switch {
	case c.Cluster == "" || c.Node == "" || c.Cluster == c.From:
		return Result{Status: StatusInvalid, Text: "a recovery needs a node and a new cluster id"}
	case m.next.clusterID != c.From:
		return Result{Status: StatusConflict, Text: fmt.Sprintf("this is cluster %s, not %s", m.next.clusterID, c.From)}
	case there && own.Removed:
		return Result{Status: StatusConflict, Text: fmt.Sprintf("node %s was removed", c.Node)}
	}
	lost, unknown := m.lost(c)
	if m.next.members.len+unknown > membersMax {
		return Result{Status: StatusLimit,
			Text: fmt.Sprintf("at most %d nodes are remembered, removed ones included", membersMax)}
	}
	m.next.clusterID = c.Cluster
	m.dropTickets(e)
	for _, gone := range lost {
		gone.Removed, gone.Standby, gone.EncryptionKey = true, false, EncryptionKey{}
		m.putMember(gone, e)
	}
	if own.Standby {
		own.Standby = false
		m.putMember(own, e)
	}
	e.Change |= ChangedMembers
	return Result{Status: StatusOK}
}

// lost returns the nodes that a recovery removes, and how many of them were not known before.
func (m *Machine) lost(c *Recover) (list []Member, unknown int) {
	for _, old := range m.next.Members() {
		if old.Node != c.Node && !old.Removed {
			list = append(list, old)
		}
	}
	for _, node := range c.Lost {
		_, known := m.next.members.get(node)
		if known || node == "" || node == c.Node ||
			slices.ContainsFunc(list, func(o Member) bool { return o.Node == node }) {
			continue
		}
		list = append(list, Member{Node: node})
		unknown++
	}
	return list, unknown
}
