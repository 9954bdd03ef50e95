package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Recover makes a new cluster, with the id Cluster, out of one whose last entries may be lost. Every kind of recovery
// and restore applies it before the cluster serves (docs/internals/recovery.md). From is the old cluster id; on another
// cluster the command changes nothing. It must be the first command of its entry.
//
// The old cluster becomes an Ancestor, and the Epoch rises. Kafka groups lose their members, open transactions are
// aborted, all transactional ids are retired, and new ids skip those that the lost entries may have given out.
// Unfinished imports are dropped.
//
// Node becomes the only member, and is no standby any more. Every other node that is known or named in Lost gets a
// tombstone, and all ticket keys are deleted. A restore has no Node: it forgets all nodes, and their tombstones.
type Recover struct {
	From    string
	Cluster string
	Node    string
	Lost    []string // nodes of raft's configuration; the state may not know them
	Epoch   Epoch    // the lowest value for the new epoch, which is always above the old one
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

// onRecover turns the state into that of a new cluster, as Recover describes.
func (m *Machine) onRecover(c *Recover, e *Effects) Result {
	own, exists := btree.Get(&m.next.members, c.Node)
	switch {
	case c.Cluster == "" || c.Cluster == c.From:
		return Result{Status: StatusInvalid, Text: "a recovery needs a new cluster id"}
	case m.next.clusterID != c.From:
		return Result{Status: StatusConflict, Text: fmt.Sprintf("this is cluster %s, not %s", m.next.clusterID, c.From)}
	case exists && own.Removed:
		return Result{Status: StatusConflict, Text: fmt.Sprintf("node %s was removed", c.Node)}
	}

	lost, unknown := m.members.lostMembers(c)
	if btree.Len(&m.next.members)+unknown > membersMax {
		return Result{Status: StatusLimit,
			Text: fmt.Sprintf("at most %d nodes are remembered, removed ones included", membersMax)}
	}

	// The epoch begins before the id and the members change, because it records the old cluster as an ancestor. It must
	// also exceed the epoch of a cluster that has fenced this one, since clients may come from there. beginEpoch also
	// empties the Kafka groups, and aborts the open transactions.
	m.beginEpoch(max(c.Epoch, m.next.fencing.epoch+1), e)
	m.next.clusterID = c.Cluster
	m.next.fencing = Fencing{Offers: m.next.fencing.Offers} // A fence applies only to the old id.
	m.members.dropTickets(e)                                // The lost nodes know the ticket keys.
	m.next.writers = Writers{}                              // The writers identify objects under the old id.

	// The lost entries may have ended an import, and given out the offsets that follow it. So none may be resumed.
	m.imports.dropAll(e)

	// Tombstones keep the lost nodes, which may have other entries, from joining the new cluster.
	for _, gone := range lost {
		gone.Removed = true
		gone.Standby = false
		gone.EncryptionKey = EncryptionKey{}
		m.members.putMember(gone, e)
	}

	// The only member must be able to vote.
	if own.Standby {
		own.Standby = false
		m.members.putMember(own, e)
	}

	// A restore starts on new nodes, which may reuse the old node ids.
	if c.Node == "" {
		v := &m.next
		v.members = btree.Tree[string, Member]{}
		v.ticketNumber = 0
		v.kafkaAddresses = nil
		v.memories = nil
	}

	e.Change |= ChangedMembers
	return Result{Status: StatusOK}
}

// beginEpoch raises the epoch, to least or higher. It ends the memberships in Kafka groups and the transactions,
// because their clients may remember entries that this cluster does not have.
func (m *Machine) beginEpoch(least Epoch, e *Effects) {
	m.addAncestor()
	m.next.raiseEpoch(max(m.next.KafkaLeaderEpoch()+1, least))
	m.next.kafkaLeaders = KafkaLeaders{}
	m.next.tiering.GCSnapshots = nil // The next sweep then checks at once which objects are left.
	m.kafkaGroups.endMemberships()
	m.transactions.retireTransactions(e)
}
