package memberstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// SetStandby adds a node as a standby, even a node that was removed, or turns a member into a standby. It also sets the
// peer address. A node stays a standby until it is removed, or a cluster is recovered from it. Repeating the command
// changes nothing.
type SetStandby struct {
	Node string
	Peer string
}

func (c *SetStandby) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.Str(f, &c.Peer, addressBytesMax)
}

// SetStandby applies the command.
func (m *Machine) SetStandby(c *SetStandby, e *apply.Effects) (r apply.Result) {
	next, _ := m.Member(c.Node)
	next.Node = c.Node
	next.Peer = c.Peer
	if next.Removed {
		r = m.ReplaceMember(&ReplaceMember{Node: c.Node, Peer: c.Peer}, e)
	} else {
		r = m.SetMember(&SetMember{Member: next}, e)
	}

	next, _ = m.Member(c.Node)
	if r.Status.Done() && !next.Standby {
		if next.EncryptionKey != (EncryptionKey{}) { // As a voter, the node may have got copies of the ticket keys.
			m.dropTickets(e)
		}
		next.Standby = true
		m.putMember(next, e)
	}
	return r
}

// IsStandby says whether a node is a member that must not vote.
func (v *MemberView) IsStandby(node string) bool {
	m, _ := v.Member(node)
	return m.Standby
}

// standbys yields the IDs of the standbys, in order.
func (v *MemberView) standbys(yield func(string) bool) {
	for m := range btree.All(&v.members) {
		if m.Standby && !yield(m.Node) {
			return
		}
	}
}
