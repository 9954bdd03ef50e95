package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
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
	Lost    []string       // nodes of raft's configuration; the state may not know them
	Epoch   timeline.Epoch // the lowest value for the new epoch, which is always above the old one
}

func (c *Recover) Fields(f *codec.Fields) {
	codec.Str(f, &c.From, field.ClusterIDBytesMax)
	codec.Str(f, &c.Cluster, field.ClusterIDBytesMax)
	codec.Str(f, &c.Node, topic.NodeBytesMax)
	codec.List(f, &c.Lost, memberstate.MembersMax,
		func(f *codec.Fields, node *string) { codec.Str(f, node, topic.NodeBytesMax) })
	codec.UintMax(f, &c.Epoch, uint64(timeline.RecoverEpochMax))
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
func (m *Machine) onRecover(c *Recover, e *apply.Effects) apply.Result {
	switch {
	case c.Cluster == "" || c.Cluster == c.From:
		return apply.Result{Status: apply.StatusInvalid, Text: "a recovery needs a new cluster id"}
	case m.next.clusterID != c.From:
		return apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("this is cluster %s, not %s", m.next.clusterID, c.From)}
	}

	lost, r := m.members.CheckRecovery(c.Node, c.Lost)
	if !r.Status.Done() {
		return r
	}

	// The epoch begins before the id and the members change, because it records the old cluster as an ancestor. It must
	// also exceed the epoch of a cluster that has fenced this one, since clients may come from there. beginEpoch also
	// empties the Kafka groups, and aborts the open transactions.
	m.beginEpoch(max(c.Epoch, m.next.fencing.epoch+1), e)
	m.next.clusterID = c.Cluster
	m.next.fencing = Fencing{Offers: m.next.fencing.Offers} // A fence applies only to the old id.
	m.tier.ForgetWriters()

	// The lost entries may have ended an import, and given out the offsets that follow it. So none may be resumed.
	for _, imp := range slices.Collect(m.next.Imports()) {
		m.dropImport(imp, e)
	}

	m.members.KeepOnly(c.Node, lost, e)
	return apply.Result{}
}

// beginEpoch raises the epoch, to least or higher. It ends the memberships in Kafka groups and the transactions,
// because their clients may remember entries that this cluster does not have.
func (m *Machine) beginEpoch(least timeline.Epoch, e *apply.Effects) {
	m.addAncestor()
	m.raiseEpoch(max(m.next.KafkaLeaderEpoch()+1, least))
	m.members.ForgetKafkaLeaders()
	m.tier.ForgetGCSnapshots()
	m.groups.EndMemberships()

	for _, aborted := range m.transactions.RetireTransactions(e) {
		m.groups.ResolveStaged(aborted, false)
	}
}
