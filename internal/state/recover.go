package state

import (
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Recover makes a new cluster, with the id Cluster, out of one whose last entries may be lost. Every way back applies
// it before the cluster serves (docs/decisions/0700). From is the old cluster id; on another cluster the command
// changes nothing. It must be the first command of its entry.
//
// The old cluster becomes an Ancestor, and the Epoch rises. Kafka groups lose their members, open transactions are
// aborted, all transactional ids are retired, and new ids skip those that the lost entries may have given out.
//
// Node becomes the only member, and is no standby any more. Every other node that is known or named in Lost gets a
// tombstone, and all ticket keys are deleted. A restore has no Node: it forgets all nodes, and their tombstones.
type Recover struct {
	From    string
	Cluster string
	Node    string
	Lost    []string // nodes of raft's configuration; the state may not know them
	Epoch   Epoch    // the new one, unless the old one is as high
}

func (c *Recover) fields(f *codec.Fields) {
	codec.Str(f, &c.From, clusterIDBytesMax)
	codec.Str(f, &c.Cluster, clusterIDBytesMax)
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.List(f, &c.Lost, membersMax, func(f *codec.Fields, node *string) { codec.Str(f, node, nodeBytesMax) })
	codec.UintMax(f, &c.Epoch, uint64(RecoverEpochMax))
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
	case c.Cluster == "" || c.Cluster == c.From:
		return Result{Status: StatusInvalid, Text: "a recovery needs a new cluster id"}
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

	m.beginEpoch(max(c.Epoch, m.next.fencing.epoch+1), e)
	m.next.clusterID = c.Cluster
	m.next.fencing = Fencing{Offers: m.next.fencing.Offers}
	m.dropTickets(e)
	m.next.writers = Writers{} // They explain objects under the old ID.

	for _, gone := range lost {
		gone.Removed = true
		gone.Standby = false
		gone.EncryptionKey = EncryptionKey{}
		m.putMember(gone, e)
	}

	if own.Standby {
		own.Standby = false
		m.putMember(own, e)
	}

	if v := &m.next; c.Node == "" {
		v.members = btree[string, Member]{}
		v.ticketNumber = 0
		v.kafkaAddresses = nil
		v.memories = nil
	}

	e.Change |= ChangedMembers
	return Result{Status: StatusOK}
}

// beginEpoch ends all that clients may remember differently, in an epoch that is at least this one.
func (m *Machine) beginEpoch(least Epoch, e *Effects) {
	m.addAncestor()
	m.next.raiseEpoch(max(m.next.epoch+1, least))
	m.next.tiering.Marks = nil // so that the next sweep checks at once which objects are left
	m.endMemberships()
	m.retireTransactions(e)
}

// endMemberships empties all Kafka groups. Their consumers then join again, and continue at the committed offsets.
func (m *Machine) endMemberships() {
	for _, old := range slices.Collect(m.next.KafkaGroups("")) {
		if len(old.Members) > 0 {
			g := old.without(nil)
			g.bytes -= g.Bytes()
			g.Generation = min(g.Generation+1, math.MaxInt32)
			g.Protocol = ""
			g.Members = nil
			g.ChangedMs = m.next.timeMs
			m.setKafkaGroup(g)
		}
	}
}

// retireTransactions aborts the open transactions, and retires all ids. An idle one may have begun a transaction in the
// lost entries.
func (m *Machine) retireTransactions(e *Effects) {
	before := m.next
	m.next.freeze()
	for old := range before.Transactions() {
		t := *old
		if old.Phase == TransactionOpen {
			t = *m.finish(old, TransactionAborted, e)
		}
		t.retired = true
		m.setTransaction(&t)
	}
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
