package txnstate

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// InitTransactions gives a transactional id its next epoch. A new producer sends no producer id, and always takes the
// id over. A producer that sends its id wants to continue, and may do so only if it is not fenced. ended is as in
// EndTransaction.
func (m *Machine) InitTransactions(c *InitTransactions, e *apply.Effects) (ended *Transaction, _ apply.Result) {
	old, exists := m.Transaction(c.ID, c.By.Principal)
	var forgotten *Transaction
	switch {
	case !exists:
		// A new id is never refused. At the limit, an old idle id is evicted (docs/internals/kafka.md).
		if id := m.idleIDs.victim(c.By.Principal, m.limits.TransactionalIDs); id != nil {
			forgotten = m.expand(id)
			m.dropTransaction(id)
		}
		old = &Transaction{ID: c.ID, Owner: certstate.Certificate{Principal: c.By.Principal}}
	case c.Producer != 0 && old.retired:
		return nil, old.refuseRetired(apply.StatusFenced)
	case c.Producer != 0 && c.ProducerEpoch == old.previous:
		// The producer has missed its new epoch, so it gets that one instead of yet another.
		return nil, apply.Result{Detail: Outcome{Transaction: old}}
	case c.Producer != 0 && c.ProducerEpoch != old.ProducerEpoch:
		return nil, old.fenced()
	}

	t := m.finishTransaction(old, TransactionEmpty, e)
	if old.retired { // The lost entries may have assigned further epochs, so a new producer id is needed.
		t.ProducerEpoch = ProducerEpoch{}
	}

	t.nextEpoch(c.NewProducer)
	t.previous = c.ProducerEpoch // Only the caller may retry with its old epoch, not a producer that it has fenced.
	t.TimeoutMs = c.TimeoutMs
	r := m.SetTransaction(t)
	r.Detail = Outcome{t, forgotten}
	return old, r
}

// nextEpoch raises the epoch. If there is no producer id yet or its epochs are used up, it switches to newProducer.
func (t *Transaction) nextEpoch(newProducer int64) {
	t.previous = t.ProducerEpoch
	t.Epoch++
	if t.Producer == 0 || t.Epoch > epochMax {
		t.ProducerEpoch = ProducerEpoch{Producer: newProducer}
	}
}

func (t *Transaction) fenced() apply.Result {
	return apply.Result{Status: apply.StatusFenced,
		Text: fmt.Sprintf("transactional id %q is at epoch %d: another producer has "+
			"taken it over, or the broker has aborted its transaction", t.ID, t.Epoch)}
}

func (t *Transaction) refuseRetired(s apply.Status) apply.Result {
	return apply.Result{Status: s, Text: fmt.Sprintf(
		"the cluster was recovered or restored, which has ended the producer of "+
			"transactional id %q; start a new one", t.ID)}
}

func noTransaction(format string, args ...any) apply.Result {
	return apply.Result{Status: apply.StatusNoTransaction, Text: fmt.Sprintf(format, args...)}
}

// transactionOf returns the transactional id of a producer that is not fenced. If it returns nil, r is the answer.
func (m *Machine) transactionOf(ref *TransactionRef) (t *Transaction, r apply.Result) {
	t, ok := m.Transaction(ref.ID, ref.By.Principal)
	switch {
	case ok && t.retired: // With StatusFenced, Flink would ignore that it has lost a transaction.
		return nil, t.refuseRetired(apply.StatusNoProducer)
	case !ok || ref.Producer == 0 || ref.Producer != t.Producer && ref.Producer != t.previous.Producer:
		return nil, apply.Result{Status: apply.StatusNoProducer, Text: fmt.Sprintf(
			"transactional id %q of this identity does not have producer %d; initialise the producer", ref.ID, ref.Producer)}
	case ref.ProducerEpoch != t.ProducerEpoch:
		return nil, t.fenced()
	}
	return t, r
}

// openCopy returns a copy of t in the phase TransactionOpen, for SetTransaction.
func (m *Machine) openCopy(t *Transaction, by *certstate.Certificate) *Transaction {
	c := *t
	btree.Freeze(&c.parts)
	btree.Freeze(&c.groups)
	c.Owner = *by
	if c.Phase != TransactionOpen {
		c.Phase = TransactionOpen
		c.ChangedMs = m.TimeMs()
		c.ChangedIndex = m.Applied()
		c.previous = ProducerEpoch{}
	}
	return &c
}

// checkTransactionLimits checks whether the limits allow the open copy t to replace old.
func (m *Machine) checkTransactionLimits(old, t *Transaction) (apply.Result, bool) {
	if old.Phase != TransactionOpen {
		if r, ok := m.open.Check(t.Owner.Principal, 1, m.limits.Transactions,
			apply.IdentityLimit(m.limits.Transactions), apply.LimitTransactions, "open transactions"); !ok {
			return r, false
		}
	}

	r, ok := m.bytes.Check(t.Owner.Principal, t.bytes()-old.bytes(), m.limits.TransactionBytes,
		apply.IdentityLimit(m.limits.TransactionBytes), apply.LimitTransactionBytes,
		"bytes for open transactions and aborted ones")
	if !ok {
		r.Text += "; try again in a minute, when the records of aborted ones have been removed"
	}
	return r, ok
}

// AddToTransaction applies the command.
func (m *Machine) AddToTransaction(c *AddToTransaction, _ *apply.Effects) apply.Result {
	old, r := m.transactionOf(&c.TransactionRef)
	if old == nil {
		return r
	}

	t := m.openCopy(old, &c.By)
	for _, id := range c.Partitions {
		if _, added := btree.Get(&t.parts, id); !added && m.parts.Find(id) != nil {
			btree.Set(&t.parts, id, topic.Position{Partition: id, Offset: NoRecords})
		}
	}

	if c.Group != "" {
		btree.Set(&t.groups, c.Group, c.Group)
	}
	if r, ok := m.checkTransactionLimits(old, t); !ok {
		return r
	}
	return m.SetTransaction(t)
}

// JoinTransaction checks that a batch may be part of its transaction, but does not check its sequence. For the
// transaction's first batch in a partition, it returns the changed transaction, for AddFirstBatch. Otherwise
// changed is nil. adds is as in Produce.
func (m *Machine) JoinTransaction(ref *TransactionRef, adds bool, part *topicstate.LivePartition) (
	changed *Transaction, r apply.Result) {
	old, r := m.transactionOf(ref)
	if old == nil {
		return nil, r
	}

	// If a topic was deleted and created again, its partitions have new ids, but the client believes that it has added
	// them. So a transaction that has lost a partition may write to partitions that were not added.
	at, added := btree.Get(&old.parts, part.ID())
	switch {
	case !added && !adds && !m.hasLostPartition(old):
		return nil, noTransaction("partition %d of topic %s was not added to the open transaction of %q", part.Index(),
			part.Topic(), old.ID)
	case !added || at.Offset == NoRecords:
		changed = m.openCopy(old, &ref.By)
		btree.Set(&changed.parts, part.ID(), topic.Position{Partition: part.ID(), Offset: part.Next()})
		r, _ = m.checkTransactionLimits(old, changed)
	}

	return changed, r
}

// AddFirstBatch stores the result of JoinTransaction, just before its batch is appended. From that offset on, readers
// of committed records wait until the transaction ends.
func (m *Machine) AddFirstBatch(changed *Transaction, part *topicstate.LivePartition) {
	m.SetTransaction(changed)
	m.addOpen(changed, topic.Position{Partition: part.ID(), Offset: part.Next()})
}

// WithGroup returns a copy of a producer's transaction that has a group, for SetTransaction. If it returns nil, the
// Result is the refusal.
func (m *Machine) WithGroup(ref *TransactionRef, adds bool, group topic.Name) (*Transaction, apply.Result) {
	old, r := m.transactionOf(ref)
	if old == nil {
		return nil, r
	}

	// Older clients add the group with a request of its own. With adds, this command does it (Kafka's KIP-890).
	if _, added := btree.Get(&old.groups, group); !added && !adds {
		return nil, noTransaction("group %q was not added to the open transaction of %q", group, old.ID)
	}

	t := m.openCopy(old, &ref.By)
	btree.Set(&t.groups, group, group)
	if r, ok := m.checkTransactionLimits(old, t); !ok {
		return nil, r
	}
	return t, apply.Result{}
}

// hasLostPartition reports whether a topic of an open transaction was deleted.
func (m *Machine) hasLostPartition(t *Transaction) bool {
	for at := range t.Partitions() {
		if m.parts.Find(at.Partition) == nil {
			return true
		}
	}
	return false
}

// ForbidCommit keeps the open transaction of a producer from being committed.
func (m *Machine) ForbidCommit(ref *TransactionRef) {
	if old, _ := m.transactionOf(ref); old != nil && old.Phase == TransactionOpen {
		t := m.openCopy(old, &ref.By)
		t.abortOnly = true
		m.SetTransaction(t)
	}
}

// EndTransaction commits or aborts a transaction. Clients repeat the request if its answer is lost, so it also
// succeeds if the transaction has already ended in the same way.
//
// ended is the transaction as it was before, or nil if nothing has changed. The caller resolves the offsets in its
// groups.
func (m *Machine) EndTransaction(c *EndTransaction, e *apply.Effects) (ended *Transaction, _ apply.Result) {
	outcome := TransactionAborted
	if c.Commit {
		outcome = TransactionCommitted
	}

	old, r := m.transactionOf(&c.TransactionRef)

	// NewEpoch is Kafka's newer protocol (KIP-890): ending a transaction raises the producer's epoch, so that no late
	// request can reach the next one. A repeat then looks fenced, as if it came from a replaced producer. It is recognised
	// by carrying the previous epoch.
	if old == nil && c.NewEpoch && c.Producer != 0 {
		t, ok := m.Transaction(c.ID, c.By.Principal)
		switch {
		case !ok || t.previous != c.ProducerEpoch || t.Phase == TransactionEmpty:
			// This is no repeat, so the refusal stands.
		case t.Phase == outcome:
			return nil, apply.Result{Detail: Outcome{Transaction: t}}
		default: // With StatusFenced, Flink would ignore that it has lost a transaction.
			return nil, noTransaction(
				"the transaction of %q has already ended: it cannot be committed after an abort, or aborted after a commit", c.ID)
		}
	}

	switch {
	case old == nil:
		return nil, r
	case old.abortOnly && c.Commit:
		return nil, noTransaction("a batch of the transaction of %q was refused, because the broker no longer knows the "+
			"producer's sequence numbers; abort the transaction", c.ID)
	case old.Phase == TransactionOpen:
	// This is the normal case.
	case c.NewEpoch && !c.Commit:
		// Nothing is open, but the first batch may still be on its way. The new epoch fences it.
	case old.Phase == outcome && !c.NewEpoch: // This is a repeat.
		return nil, apply.Result{Detail: Outcome{Transaction: old}}
	default:
		return nil, noTransaction("transactional id %q has no open transaction", c.ID)
	}

	t := m.finishTransaction(old, outcome, e)
	if c.NewEpoch {
		t.nextEpoch(c.NewProducer)
	}
	return old, m.SetTransaction(t)
}

// AbortTransaction applies the command. ended is as in EndTransaction.
func (m *Machine) AbortTransaction(c *AbortTransaction, e *apply.Effects) (ended *Transaction, _ apply.Result) {
	old, ok := m.Transaction(c.ID, c.Principal)
	if !ok || old.Phase != TransactionOpen || old.ChangedIndex != c.Index {
		return nil, apply.Result{Status: apply.StatusNotFound,
			Text: fmt.Sprintf("the transaction of %q has ended already", c.ID)}
	}

	t := m.finishTransaction(old, TransactionAborted, e)
	t.nextEpoch(c.NewProducer)
	return old, m.SetTransaction(t)
}

// finishTransaction ends the open transaction of old, if there is one, and returns a copy in a new phase, for
// SetTransaction. Every phase but TransactionCommitted aborts. It cannot fail, because the memory for aborted ranges
// and offsets was charged while the transaction was open.
func (m *Machine) finishTransaction(old *Transaction, phase TransactionPhase, e *apply.Effects) *Transaction {
	commit := phase == TransactionCommitted
	for at := range old.Partitions() {
		btree.Delete(&m.openRanges, field.PairKey(uint64(at.Partition), uint64(at.Offset)))
		part := m.parts.Find(at.Partition)
		if part == nil || at.Offset == NoRecords {
			continue
		}

		// Appending the marker also wakes the readers that wait for the transaction.
		e.Appends = append(e.Appends, m.parts.StoreMarker(part))
		if !commit {
			m.addAborted(&transactionRange{Partition: part.ID(), Producer: old.Producer, First: at.Offset, End: part.Next(),
				Principal: old.Owner.Principal})
		}
	}

	return &Transaction{ID: old.ID, Owner: certstate.Certificate{Principal: old.Owner.Principal},
		ProducerEpoch: old.ProducerEpoch, TimeoutMs: old.TimeoutMs, Phase: phase, ChangedMs: m.TimeMs(),
		ChangedIndex: m.Applied()}
}

// SetTransaction adds or replaces a transactional id. Result.Count is 1 if that ends a transaction.
func (m *Machine) SetTransaction(t *Transaction) apply.Result {
	r := apply.Result{Detail: Outcome{Transaction: t}}
	if old, ok := btree.Get(&m.transactions, t.key()); ok {
		m.dropTransaction(old)
		if old.phase == TransactionOpen && t.Phase != TransactionOpen {
			r.Count = 1
		}
	}

	id := m.putTransaction(t)
	if t.Phase == TransactionOpen {
		m.countTransaction(t, 1)
	} else {
		m.idleIDs.add(id)
	}
	return r
}

func (m *Machine) dropTransaction(id *transactionalID) {
	if id.phase == TransactionOpen {
		m.countTransaction(m.expand(id), -1)
		btree.Delete(&m.openTransactions, id.key)
	} else {
		m.idleIDs.remove(id)
	}
	btree.Delete(&m.transactions, id.key)
}

// DropOldTransactions forgets the idle ids that have expired or whose identity is revoked. It also forgets the aborted
// ranges whose records are no longer on the disks.
func (m *Machine) DropOldTransactions(isRevoked func(principal string) bool) {
	idle := m.idleIDs.byAge
	beforeMs := m.ExpiryMs(m.TimeMs(), TransactionalIDTTL)
	for who := range idle { // The order of the map does not affect the outcome.
		for len(idle[who]) > 0 && (idle[who][0].changedMs < beforeMs || isRevoked(who)) {
			m.dropTransaction(idle[who][0])
		}
	}

	btree.DeleteFunc(&m.abortedRanges, func(a *transactionRange) bool {
		part := m.parts.Find(a.Partition)
		gone := part == nil || a.End <= part.Local()
		if gone {
			m.bytes.Add(a.Principal, -transactionPartBytes)
		}
		return gone
	})
}

// RetireTransactions aborts the open transactions, and returns them as they were. It retires all transactional ids.
// Idle ids are included, because they may have begun a transaction in the lost entries.
func (m *Machine) RetireTransactions(e *apply.Effects) (aborted []*Transaction) {
	// Iterate over a frozen copy, because the loop changes the trees.
	before := *m.TransactionView
	m.Freeze()

	for old := range before.Transactions() {
		t := *old
		if old.Phase == TransactionOpen {
			t = *m.finishTransaction(old, TransactionAborted, e)
			aborted = append(aborted, old)
		}
		t.retired = true
		m.SetTransaction(&t)
	}

	return aborted
}
