package groupstate

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// StageOffsets stores offsets in a Kafka group that take effect only if the transaction commits. It checks the member
// as CommitOffsets does, but refuses with StatusConflict. If it names no member, it works even in a group with members.
type StageOffsets struct {
	txnstate.TransactionRef
	Adds   bool // The command adds the group to the transaction if necessary (KIP-890).
	Commit CommitOffsets
}

func (c *StageOffsets) Fields(f *codec.Fields) {
	c.TransactionRef.Fields(f)
	f.Bool(&c.Adds)
	c.Commit.Fields(f)
}

// stagedOffset is an offset of a Kafka group in the open transaction of a producer.
type stagedOffset struct {
	CommittedOffset
	producer int64
}

func (s *stagedOffset) key() string { return field.PairKey(uint64(s.producer), uint64(s.Partition)) }

func (g *KafkaGroup) stage(s *stagedOffset) {
	if old, ok := btree.Get(&g.staged, s.key()); ok {
		g.unstage(old)
	}
	n, _ := btree.Get(&g.unstable, s.Partition)
	btree.Set(&g.unstable, s.Partition, n+1)
	btree.Set(&g.staged, s.key(), s)
	g.bytes += s.bytes()
}

func (g *KafkaGroup) unstage(s *stagedOffset) {
	if n, _ := btree.Get(&g.unstable, s.Partition); n > 1 {
		btree.Set(&g.unstable, s.Partition, n-1)
	} else {
		btree.Delete(&g.unstable, s.Partition)
	}
	btree.Delete(&g.staged, s.key())
	g.bytes -= s.bytes()
}

// StagedAfter returns how many offsets a transaction would have in all its groups after a command.
func (v *GroupView) StagedAfter(c *StageOffsets) int {
	added := map[topic.PartitionID]bool{}
	for _, o := range c.Commit.Offsets {
		added[o.Partition] = true
	}

	count := len(added)
	t, exists := v.Transaction(c.ID, c.By.Principal)
	if !exists {
		return count
	}

	for name := range t.Groups() {
		g, exists := v.KafkaGroup(name)
		if !exists {
			continue
		}

		for s := range btree.From(&g.staged, field.PairKey(uint64(t.Producer), 0)) {
			if s.producer != t.Producer {
				break
			}
			if name != c.Commit.Group || !added[s.Partition] {
				count++
			}
		}
	}

	return count
}

// Unstable reports whether an open transaction has an offset of the group in a partition.
func (g *KafkaGroup) Unstable(id topic.PartitionID) bool {
	_, ok := btree.Get(&g.unstable, id)
	return ok
}

// StageOffsets stores the offsets of a command for the open transaction of a producer.
func (m *Machine) StageOffsets(c *StageOffsets, producer int64) apply.Result {
	name := c.Commit.Group
	g, r := m.editKafkaGroup(name, c.By.Principal)
	if g == nil {
		return r
	}

	// After a rebalance, another member may be processing the same records.
	if c.Commit.Member != "" && !g.hasCommitter(&c.Commit) {
		return apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("group %q has rebalanced; abort the transaction", name)}
	}

	for _, o := range c.Commit.Offsets {
		o.timeMs = m.TimeMs()
		o.consumed = m.commitConsumes(name, c.By.Principal, o.Partition)
		g.stage(&stagedOffset{o, producer})
	}

	if r = m.setKafkaGroup(g); r.Status.Done() {
		m.rememberUser(name, c.By.Principal)
		m.makeLasting(name)
	}
	return r
}

// ResolveStaged commits or drops the offsets of a transaction that has just ended. It does nothing if ended is nil.
func (m *Machine) ResolveStaged(ended *txnstate.Transaction, commit bool) {
	if ended == nil {
		return
	}

	for name := range ended.Groups() {
		if g, ok := m.KafkaGroup(name); ok {
			m.setKafkaGroup(m.withResolved(g, ended.Producer, commit))
		}
	}
}

// withResolved returns a copy of a group in which the staged offsets of a producer are committed or dropped. As in
// Kafka, a staged offset does not replace one that was sent later.
func (m *Machine) withResolved(old *KafkaGroup, producer int64, commit bool) *KafkaGroup {
	g := old.clone()
	for s := range btree.From(&old.staged, field.PairKey(uint64(producer), 0)) {
		if s.producer != producer {
			break
		}
		g.unstage(s)

		current, ok := g.Offset(s.Partition)
		superseded := ok && current.timeMs > s.timeMs
		if commit && m.parts.Find(s.Partition) != nil && !superseded {
			committed := s.CommittedOffset // Views share s.
			m.prepareCommit(g, &committed, m.rememberFinished)
			g.setOffset(&committed)
		}
	}
	return g
}
