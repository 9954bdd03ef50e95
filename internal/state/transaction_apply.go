package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (m *Machine) onInitTransactions(c *InitTransactions, e *Effects) Result {
	old, exists := m.next.Transaction(c.ID, c.By.Principal)
	var forgotten *Transaction
	switch {
	case !exists:
		if id := m.usage.idleIDs.surplus(c.By.Principal, m.limits.TransactionalIDs); id != nil {
			forgotten = m.next.expand(id)
			m.dropTransaction(id)
		}
		old = &Transaction{ID: c.ID, Owner: Certificate{Principal: c.By.Principal}}
	case c.Producer != 0 && old.retired:
		return old.refuseRetired(StatusFenced)
	case c.Producer != 0 && c.ProducerEpoch == old.before:
		return Result{Transaction: old}
	case c.Producer != 0 && c.ProducerEpoch != old.ProducerEpoch:
		return old.fenced()
	}

	t := m.finish(old, TransactionEmpty, e)
	if old.retired { // the lost entries may have given out its next epochs
		t.ProducerEpoch = ProducerEpoch{}
	}

	t.nextEpoch(c.NewProducer)
	t.before = c.ProducerEpoch
	t.TimeoutMs = c.TimeoutMs
	r := m.setTransaction(t)
	r.Forgotten = forgotten
	return r
}

func (t *Transaction) nextEpoch(newProducer int64) {
	t.before = t.ProducerEpoch
	t.Epoch++
	if t.Producer == 0 || t.Epoch > epochMax {
		t.ProducerEpoch = ProducerEpoch{Producer: newProducer}
	}
}

func (t *Transaction) fenced() Result {
	return Result{Status: StatusFenced, Text: fmt.Sprintf("transactional id %q is at epoch %d: another producer has "+
		"taken it over, or the broker has aborted its transaction", t.ID, t.Epoch)}
}

func (t *Transaction) refuseRetired(s Status) Result {
	return Result{Status: s, Text: fmt.Sprintf("the cluster was recovered or restored, which has ended the producer of "+
		"transactional id %q; start a new one", t.ID)}
}

func noTransaction(format string, args ...any) Result {
	return Result{Status: StatusNoTransaction, Text: fmt.Sprintf(format, args...)}
}

// transactionOf returns the transactional id of a producer that is not fenced. If it returns nil, r is the answer.
func (m *Machine) transactionOf(ref *TransactionRef) (t *Transaction, r Result) {
	t, ok := m.next.Transaction(ref.ID, ref.By.Principal)
	switch {
	case ok && t.retired: // not StatusFenced: Flink would ignore that it has lost a transaction
		return nil, t.refuseRetired(StatusNoProducer)
	case !ok || ref.Producer == 0 || ref.Producer != t.Producer && ref.Producer != t.before.Producer:
		return nil, Result{Status: StatusNoProducer, Text: fmt.Sprintf(
			"transactional id %q of this identity does not have producer %d; initialise the producer", ref.ID, ref.Producer)}
	case ref.ProducerEpoch != t.ProducerEpoch:
		return nil, t.fenced()
	}
	return t, r
}

// opened returns an open copy of t, for setTransaction.
func (m *Machine) opened(t *Transaction, by *Certificate) *Transaction {
	c := *t
	c.parts.freeze()
	c.groups.freeze()
	c.Owner = *by
	if c.Phase != TransactionOpen {
		c.Phase = TransactionOpen
		c.ChangedMs = m.next.timeMs
		c.ChangedIndex = m.next.applied
		c.before = ProducerEpoch{}
	}
	return &c
}

// roomToGrow checks whether an open copy may replace a transaction.
func (m *Machine) roomToGrow(old, t *Transaction) (Result, bool) {
	if old.Phase != TransactionOpen {
		if r, ok := m.usage.transactions.check(t.Owner.Principal, 1, m.limits.Transactions, half(m.limits.Transactions),
			LimitTransactions, "open transactions"); !ok {
			return r, false
		}
	}

	r, ok := m.usage.transactionBytes.check(t.Owner.Principal, t.bytes()-old.bytes(), m.limits.TransactionBytes,
		half(m.limits.TransactionBytes), LimitTransactionBytes, "bytes for open transactions and aborted ones")
	if !ok {
		r.Text += "; try again in a minute, when the records of aborted ones have been removed"
	}
	return r, ok
}

func (m *Machine) onAddToTransaction(c *AddToTransaction, _ *Effects) Result {
	old, r := m.transactionOf(&c.TransactionRef)
	if old == nil {
		return r
	}

	t := m.opened(old, &c.By)
	for _, id := range c.Partitions {
		if _, added := t.parts.get(id); !added && m.parts[id] != nil {
			t.parts.set(id, Position{id, NoRecords})
		}
	}

	if c.Group != "" {
		t.groups.set(c.Group, c.Group)
	}
	if r, ok := m.roomToGrow(old, t); !ok {
		return r
	}
	return m.setTransaction(t)
}

// joinTransaction checks a batch of a transaction, apart from its sequence. If the batch is the first one in its
// partition, changed is the transaction once the batch is stored.
func (m *Machine) joinTransaction(c *Produce, part *partition) (changed *Transaction, r Result) {
	old, r := m.transactionOf(c.Transaction)
	if old == nil {
		return nil, r
	}

	at, added := old.parts.get(part.id)
	switch {
	case !added && !c.Adds && !m.hasLostPartition(old): // its topic may have been created again
		return nil, noTransaction("partition %d of topic %s was not added to the open transaction of %q", part.index,
			part.name, old.ID)
	case !added || at.Offset == NoRecords:
		changed = m.opened(old, &c.Transaction.By)
		changed.parts.set(part.id, Position{part.id, part.next})
		r, _ = m.roomToGrow(old, changed)
	}

	return changed, r
}

// hasLostPartition reports whether a topic of an open transaction was deleted.
func (m *Machine) hasLostPartition(t *Transaction) bool {
	for at := range t.Partitions() {
		if m.parts[at.Partition] == nil {
			return true
		}
	}
	return false
}

// spoil keeps the open transaction of a producer from being committed.
func (m *Machine) spoil(ref *TransactionRef) {
	if old, _ := m.transactionOf(ref); old != nil && old.Phase == TransactionOpen {
		t := m.opened(old, &ref.By)
		t.spoiled = true
		m.setTransaction(t)
	}
}

func (m *Machine) onStageOffsets(c *StageOffsets, _ *Effects) Result {
	old, r := m.transactionOf(&c.TransactionRef)
	if old == nil {
		return r
	}

	name := c.Commit.Group
	if _, added := old.groups.get(name); !added && !c.Adds {
		return noTransaction("group %q was not added to the open transaction of %q", name, old.ID)
	}

	t := m.opened(old, &c.By)
	t.groups.set(name, name)
	if r, ok := m.roomToGrow(old, t); !ok {
		return r
	}

	g, r := m.editKafkaGroup(name, c.By.Principal)
	if g == nil {
		return r
	}
	if c.Commit.Member != "" && !g.hasCommitter(&c.Commit) {
		return Result{Status: StatusConflict, Text: fmt.Sprintf("group %q has rebalanced; abort the transaction", name)}
	}

	for _, o := range c.Commit.Offsets {
		o.timeMs = m.next.timeMs
		o.consumed = attacher{m}.commitConsumes(name, c.By.Principal, o.Partition)
		g.stage(&stagedOffset{o, t.Producer})
	}

	if r = m.setKafkaGroup(g); r.Status.Done() {
		m.setTransaction(t)
		attacher{m}.rememberUser(name, c.By.Principal)
	}
	return r
}

func (m *Machine) onEndTransaction(c *EndTransaction, e *Effects) Result {
	outcome := TransactionAborted
	if c.Commit {
		outcome = TransactionCommitted
	}

	old, r := m.transactionOf(&c.TransactionRef)
	if old == nil && c.NewEpoch && c.Producer != 0 {
		switch t, ok := m.next.Transaction(c.ID, c.By.Principal); {
		case !ok || t.before != c.ProducerEpoch || t.Phase == TransactionEmpty:
		case t.Phase == outcome:
			return Result{Transaction: t}
		default: // not StatusFenced: Flink would ignore that it has lost a transaction
			return noTransaction("the transaction of %q has ended the other way", c.ID)
		}
	}

	switch {
	case old == nil:
		return r
	case old.spoiled && c.Commit:
		return noTransaction("a batch of the transaction of %q was refused, because its sequences are forgotten; abort", c.ID)
	case old.Phase == TransactionOpen, c.NewEpoch && !c.Commit: // its first batch may still come, and must be fenced
	case old.Phase == outcome && !c.NewEpoch:
		return Result{Transaction: old}
	default:
		return noTransaction("transactional id %q has no open transaction", c.ID)
	}

	t := m.finish(old, outcome, e)
	if c.NewEpoch {
		t.nextEpoch(c.NewProducer)
	}
	return m.setTransaction(t)
}

func (m *Machine) onAbortTransaction(c *AbortTransaction, e *Effects) Result {
	old, ok := m.next.Transaction(c.ID, c.Principal)
	if !ok || old.Phase != TransactionOpen || old.ChangedIndex != c.Index {
		return Result{Status: StatusNotFound, Text: fmt.Sprintf("the transaction of %q has ended already", c.ID)}
	}
	t := m.finish(old, TransactionAborted, e)
	t.nextEpoch(c.NewProducer)
	return m.setTransaction(t)
}

// finish ends the open transaction of old, if there is one, and returns a copy in a new phase, for setTransaction. Only
// TransactionCommitted commits. It needs no room, so it cannot fail.
func (m *Machine) finish(old *Transaction, phase TransactionPhase, e *Effects) *Transaction {
	commit := phase == TransactionCommitted
	for at := range old.Partitions() {
		m.next.openRanges.delete(pairKey(uint64(at.Partition), uint64(at.Offset)))
		part := m.parts[at.Partition]
		if part == nil || at.Offset == NoRecords {
			continue
		}

		m.store(part, new(batch.VoidMeta(1)), nil, e) // it also wakes the readers that the transaction has held up
		part.cleaning.RemovedBelow = part.next
		m.markDirty(part)
		if !commit {
			m.addAborted(&transactionRange{part.id, old.Producer, at.Offset, part.next, old.Owner.Principal})
		}
	}

	for name := range old.Groups() {
		if g, ok := m.next.KafkaGroup(name); ok {
			m.setKafkaGroup(m.unstaged(g, old.Producer, commit))
		}
	}

	return &Transaction{ID: old.ID, Owner: Certificate{Principal: old.Owner.Principal}, ProducerEpoch: old.ProducerEpoch,
		TimeoutMs: old.TimeoutMs, Phase: phase, ChangedMs: m.next.timeMs, ChangedIndex: m.next.applied}
}

// setTransaction adds or replaces a transactional id.
func (m *Machine) setTransaction(t *Transaction) Result {
	r := Result{Transaction: t}
	if old, ok := m.next.transactions.get(t.key()); ok {
		m.dropTransaction(old)
		if old.phase == TransactionOpen && t.Phase != TransactionOpen {
			r.Count = 1
		}
	}

	if id := m.next.putTransaction(t); t.Phase == TransactionOpen {
		m.usage.transaction(t, 1)
	} else {
		m.usage.idleIDs.add(id)
	}
	return r
}

func (m *Machine) dropTransaction(id *transactionalID) {
	if id.phase == TransactionOpen {
		m.usage.transaction(m.next.expand(id), -1)
		m.next.openTransactions.delete(id.key)
	} else {
		m.usage.idleIDs.remove(id)
	}
	m.next.transactions.delete(id.key)
}

// dropOldTransactions forgets the ids that have been idle for too long or whose identity is revoked, and the aborted
// ranges without records.
func (m *Machine) dropOldTransactions() {
	idle, beforeMs := m.usage.idleIDs.byAge, m.next.ExpiryMs(m.next.timeMs, TransactionalIDTTL)
	for who := range idle { // their order changes nothing
		for len(idle[who]) > 0 && (idle[who][0].changedMs < beforeMs || m.next.IdentityRevoked(who)) {
			m.dropTransaction(idle[who][0])
		}
	}

	m.next.abortedRanges.deleteFunc(func(a *transactionRange) bool {
		part := m.parts[a.Partition]
		gone := part == nil || a.End <= part.local()
		if gone {
			m.usage.transactionBytes.add(a.Principal, -transactionPartBytes)
		}
		return gone
	})
}

// stagedOffset is an offset of a Kafka group in the open transaction of a producer.
type stagedOffset struct {
	CommittedOffset
	producer int64
}

func (s *stagedOffset) key() string { return pairKey(uint64(s.producer), uint64(s.Partition)) }

func (g *KafkaGroup) stage(s *stagedOffset) {
	if old, ok := g.staged.get(s.key()); ok {
		g.unstage(old)
	}
	n, _ := g.unstable.get(s.Partition)
	g.unstable.set(s.Partition, n+1)
	g.staged.set(s.key(), s)
	g.bytes += s.bytes()
}

func (g *KafkaGroup) unstage(s *stagedOffset) {
	if n, _ := g.unstable.get(s.Partition); n > 1 {
		g.unstable.set(s.Partition, n-1)
	} else {
		g.unstable.delete(s.Partition)
	}
	g.staged.delete(s.key())
	g.bytes -= s.bytes()
}

// Unstable reports whether an open transaction has an offset of the group in a partition.
func (g *KafkaGroup) Unstable(id topic.PartitionID) bool {
	_, ok := g.unstable.get(id)
	return ok
}

// unstaged returns a copy of a group without the staged offsets of a producer. As in Kafka, a commit does not replace
// an offset that was sent later.
func (m *Machine) unstaged(old *KafkaGroup, producer int64, commit bool) *KafkaGroup {
	g := old.without(nil)
	for s := range old.staged.from(pairKey(uint64(producer), 0)) {
		if s.producer != producer {
			break
		}
		g.unstage(s)
		if o, ok := g.Offset(s.Partition); commit && m.parts[s.Partition] != nil && (!ok || o.timeMs <= s.timeMs) {
			g.setOffset(&s.CommittedOffset)
		}
	}
	return g
}
