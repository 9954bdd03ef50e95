package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// onInitTransactions gives a transactional id its next epoch. A new producer sends no producer id, and always takes the
// id over. A producer that sends its id wants to continue, and may do so only if it is not fenced.
func (tm *transactionMachine) onInitTransactions(c *InitTransactions, e *Effects) Result {
	old, exists := tm.Transaction(c.ID, c.By.Principal)
	var forgotten *Transaction
	switch {
	case !exists:
		// A new id is never refused. At the limit, an old idle id is evicted (docs/internals/kafka.md).
		if id := tm.m.usage.idleIDs.victim(c.By.Principal, tm.m.limits.TransactionalIDs); id != nil {
			forgotten = tm.expand(id)
			tm.dropTransaction(id)
		}
		old = &Transaction{ID: c.ID, Owner: Certificate{Principal: c.By.Principal}}
	case c.Producer != 0 && old.retired:
		return old.refuseRetired(StatusFenced)
	case c.Producer != 0 && c.ProducerEpoch == old.previous:
		// The producer has missed its new epoch, so it gets that one instead of yet another.
		return Result{Transaction: old}
	case c.Producer != 0 && c.ProducerEpoch != old.ProducerEpoch:
		return old.fenced()
	}

	t := tm.finishTransaction(old, TransactionEmpty, e)
	if old.retired { // The lost entries may have assigned further epochs, so a new producer id is needed.
		t.ProducerEpoch = ProducerEpoch{}
	}

	t.nextEpoch(c.NewProducer)
	t.previous = c.ProducerEpoch // Only the caller may retry with its old epoch, not a producer that it has fenced.
	t.TimeoutMs = c.TimeoutMs
	r := tm.setTransaction(t)
	r.Forgotten = forgotten
	return r
}

// nextEpoch raises the epoch. If there is no producer id yet or its epochs are used up, it switches to newProducer.
func (t *Transaction) nextEpoch(newProducer int64) {
	t.previous = t.ProducerEpoch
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
func (tm *transactionMachine) transactionOf(ref *TransactionRef) (t *Transaction, r Result) {
	t, ok := tm.Transaction(ref.ID, ref.By.Principal)
	switch {
	case ok && t.retired: // With StatusFenced, Flink would ignore that it has lost a transaction.
		return nil, t.refuseRetired(StatusNoProducer)
	case !ok || ref.Producer == 0 || ref.Producer != t.Producer && ref.Producer != t.previous.Producer:
		return nil, Result{Status: StatusNoProducer, Text: fmt.Sprintf(
			"transactional id %q of this identity does not have producer %d; initialise the producer", ref.ID, ref.Producer)}
	case ref.ProducerEpoch != t.ProducerEpoch:
		return nil, t.fenced()
	}
	return t, r
}

// openCopy returns a copy of t in the phase TransactionOpen, for setTransaction.
func (tm *transactionMachine) openCopy(t *Transaction, by *Certificate) *Transaction {
	c := *t
	btree.Freeze(&c.parts)
	btree.Freeze(&c.groups)
	c.Owner = *by
	if c.Phase != TransactionOpen {
		c.Phase = TransactionOpen
		c.ChangedMs = tm.m.next.timeMs
		c.ChangedIndex = tm.m.next.applied
		c.previous = ProducerEpoch{}
	}
	return &c
}

// checkTransactionLimits checks whether the limits allow the open copy t to replace old.
func (tm *transactionMachine) checkTransactionLimits(old, t *Transaction) (Result, bool) {
	m := tm.m
	if old.Phase != TransactionOpen {
		if r, ok := m.usage.transactions.check(t.Owner.Principal, 1, m.limits.Transactions,
			identityLimit(m.limits.Transactions), LimitTransactions, "open transactions"); !ok {
			return r, false
		}
	}

	r, ok := m.usage.transactionBytes.check(t.Owner.Principal, t.bytes()-old.bytes(), m.limits.TransactionBytes,
		identityLimit(m.limits.TransactionBytes), LimitTransactionBytes, "bytes for open transactions and aborted ones")
	if !ok {
		r.Text += "; try again in a minute, when the records of aborted ones have been removed"
	}
	return r, ok
}

func (tm *transactionMachine) onAddToTransaction(c *AddToTransaction, _ *Effects) Result {
	old, r := tm.transactionOf(&c.TransactionRef)
	if old == nil {
		return r
	}

	t := tm.openCopy(old, &c.By)
	for _, id := range c.Partitions {
		if _, added := btree.Get(&t.parts, id); !added && tm.m.parts[id] != nil {
			btree.Set(&t.parts, id, Position{id, NoRecords})
		}
	}

	if c.Group != "" {
		btree.Set(&t.groups, c.Group, c.Group)
	}
	if r, ok := tm.checkTransactionLimits(old, t); !ok {
		return r
	}
	return tm.setTransaction(t)
}

// joinTransaction checks that a batch may be part of its transaction, but does not check its sequence. For the
// transaction's first batch in a partition, it returns the changed transaction, which the caller stores with the batch.
// Otherwise changed is nil.
func (tm *transactionMachine) joinTransaction(c *Produce, part *partition) (changed *Transaction, r Result) {
	old, r := tm.transactionOf(c.Transaction)
	if old == nil {
		return nil, r
	}

	// If a topic was deleted and created again, its partitions have new ids, but the client believes that it has added
	// them. So a transaction that has lost a partition may write to partitions that were not added.
	at, added := btree.Get(&old.parts, part.id)
	switch {
	case !added && !c.Adds && !tm.hasLostPartition(old):
		return nil, noTransaction("partition %d of topic %s was not added to the open transaction of %q", part.index,
			part.name, old.ID)
	case !added || at.Offset == NoRecords:
		changed = tm.openCopy(old, &c.Transaction.By)
		btree.Set(&changed.parts, part.id, Position{part.id, part.next})
		r, _ = tm.checkTransactionLimits(old, changed)
	}

	return changed, r
}

// hasLostPartition reports whether a topic of an open transaction was deleted.
func (tm *transactionMachine) hasLostPartition(t *Transaction) bool {
	for at := range t.Partitions() {
		if tm.m.parts[at.Partition] == nil {
			return true
		}
	}
	return false
}

// forbidCommit keeps the open transaction of a producer from being committed.
func (tm *transactionMachine) forbidCommit(ref *TransactionRef) {
	if old, _ := tm.transactionOf(ref); old != nil && old.Phase == TransactionOpen {
		t := tm.openCopy(old, &ref.By)
		t.abortOnly = true
		tm.setTransaction(t)
	}
}

// onStageOffsets stores the offsets in the group, and the group's name in the transaction. Ending the transaction then
// commits or drops them.
func (tm *transactionMachine) onStageOffsets(c *StageOffsets, _ *Effects) Result {
	m := tm.m
	old, r := tm.transactionOf(&c.TransactionRef)
	if old == nil {
		return r
	}

	name := c.Commit.Group

	// Older clients add the group with a request of its own. With Adds, this command does it (Kafka's KIP-890).
	if _, added := btree.Get(&old.groups, name); !added && !c.Adds {
		return noTransaction("group %q was not added to the open transaction of %q", name, old.ID)
	}

	// Both t and g are copies. Neither is stored until all checks have passed.
	t := tm.openCopy(old, &c.By)
	btree.Set(&t.groups, name, name)
	if r, ok := tm.checkTransactionLimits(old, t); !ok {
		return r
	}

	g, r := m.kafkaGroups.editKafkaGroup(name, c.By.Principal)
	if g == nil {
		return r
	}

	// After a rebalance, another member may be processing the same records.
	if c.Commit.Member != "" && !g.hasCommitter(&c.Commit) {
		return Result{Status: StatusConflict, Text: fmt.Sprintf("group %q has rebalanced; abort the transaction", name)}
	}

	for _, o := range c.Commit.Offsets {
		o.timeMs = m.next.timeMs
		o.consumed = m.queues.commitConsumes(name, c.By.Principal, o.Partition)
		g.stage(&stagedOffset{o, t.Producer})
	}

	// A limit can still refuse the group, so it is stored before the transaction.
	if r = m.kafkaGroups.setKafkaGroup(g); r.Status.Done() {
		tm.setTransaction(t)
		m.queues.rememberUser(name, c.By.Principal)
		m.queues.makeLasting(name)
	}
	return r
}

// onEndTransaction commits or aborts a transaction. Clients repeat the request if its answer is lost, so it also
// succeeds if the transaction has already ended in the same way.
func (tm *transactionMachine) onEndTransaction(c *EndTransaction, e *Effects) Result {
	outcome := TransactionAborted
	if c.Commit {
		outcome = TransactionCommitted
	}

	old, r := tm.transactionOf(&c.TransactionRef)

	// NewEpoch is Kafka's newer protocol (KIP-890): ending a transaction raises the producer's epoch, so that no late
	// request can reach the next one. A repeat then looks fenced, as if it came from a replaced producer. It is recognised
	// by carrying the previous epoch.
	if old == nil && c.NewEpoch && c.Producer != 0 {
		t, ok := tm.Transaction(c.ID, c.By.Principal)
		switch {
		case !ok || t.previous != c.ProducerEpoch || t.Phase == TransactionEmpty:
			// This is no repeat, so the refusal stands.
		case t.Phase == outcome:
			return Result{Transaction: t}
		default: // With StatusFenced, Flink would ignore that it has lost a transaction.
			return noTransaction(
				"the transaction of %q has already ended: it cannot be committed after an abort, or aborted after a commit", c.ID)
		}
	}

	switch {
	case old == nil:
		return r
	case old.abortOnly && c.Commit:
		return noTransaction("a batch of the transaction of %q was refused, because the broker no longer knows the "+
			"producer's sequence numbers; abort the transaction", c.ID)
	case old.Phase == TransactionOpen:
	// This is the normal case.
	case c.NewEpoch && !c.Commit:
		// Nothing is open, but the first batch may still be on its way. The new epoch fences it.
	case old.Phase == outcome && !c.NewEpoch: // This is a repeat.
		return Result{Transaction: old}
	default:
		return noTransaction("transactional id %q has no open transaction", c.ID)
	}

	t := tm.finishTransaction(old, outcome, e)
	if c.NewEpoch {
		t.nextEpoch(c.NewProducer)
	}
	return tm.setTransaction(t)
}

func (tm *transactionMachine) onAbortTransaction(c *AbortTransaction, e *Effects) Result {
	old, ok := tm.Transaction(c.ID, c.Principal)
	if !ok || old.Phase != TransactionOpen || old.ChangedIndex != c.Index {
		return Result{Status: StatusNotFound, Text: fmt.Sprintf("the transaction of %q has ended already", c.ID)}
	}

	t := tm.finishTransaction(old, TransactionAborted, e)
	t.nextEpoch(c.NewProducer)
	return tm.setTransaction(t)
}

// finishTransaction ends the open transaction of old, if there is one, and returns a copy in a new phase, for
// setTransaction. Every phase but TransactionCommitted aborts. It cannot fail, because the memory for aborted ranges
// and offsets was charged while the transaction was open.
func (tm *transactionMachine) finishTransaction(old *Transaction, phase TransactionPhase, e *Effects) *Transaction {
	m := tm.m
	commit := phase == TransactionCommitted
	for at := range old.Partitions() {
		btree.Delete(&tm.openRanges, pairKey(uint64(at.Partition), uint64(at.Offset)))
		part := m.parts[at.Partition]
		if part == nil || at.Offset == NoRecords {
			continue
		}

		// The marker takes one offset, as in Kafka. Appending it also wakes the readers that wait for the transaction.
		m.store(part, new(batch.VoidMeta(1)), nil, e)
		part.cleaning.RemovedBelow = part.next
		m.markDirty(part)
		if !commit {
			tm.addAborted(&transactionRange{part.id, old.Producer, at.Offset, part.next, old.Owner.Principal})
		}
	}

	for name := range old.Groups() {
		if g, ok := m.next.KafkaGroup(name); ok {
			m.kafkaGroups.setKafkaGroup(tm.resolveStaged(g, old.Producer, commit))
		}
	}

	return &Transaction{ID: old.ID, Owner: Certificate{Principal: old.Owner.Principal}, ProducerEpoch: old.ProducerEpoch,
		TimeoutMs: old.TimeoutMs, Phase: phase, ChangedMs: m.next.timeMs, ChangedIndex: m.next.applied}
}

// setTransaction adds or replaces a transactional id. Result.Count is 1 if that ends a transaction.
func (tm *transactionMachine) setTransaction(t *Transaction) Result {
	r := Result{Transaction: t}
	if old, ok := btree.Get(&tm.transactions, t.key()); ok {
		tm.dropTransaction(old)
		if old.phase == TransactionOpen && t.Phase != TransactionOpen {
			r.Count = 1
		}
	}

	id := tm.putTransaction(t)
	if t.Phase == TransactionOpen {
		tm.m.usage.countTransaction(t, 1)
	} else {
		tm.m.usage.idleIDs.add(id)
	}
	return r
}

func (tm *transactionMachine) dropTransaction(id *transactionalID) {
	if id.phase == TransactionOpen {
		tm.m.usage.countTransaction(tm.expand(id), -1)
		btree.Delete(&tm.openTransactions, id.key)
	} else {
		tm.m.usage.idleIDs.remove(id)
	}
	btree.Delete(&tm.transactions, id.key)
}

// dropOldTransactions forgets the idle ids that have expired or whose identity is revoked. It also forgets the aborted
// ranges whose records are no longer on the disks.
func (tm *transactionMachine) dropOldTransactions() {
	m := tm.m
	idle := m.usage.idleIDs.byAge
	beforeMs := m.next.ExpiryMs(m.next.timeMs, TransactionalIDTTL)
	for who := range idle { // The order of the map does not affect the outcome.
		for len(idle[who]) > 0 && (idle[who][0].changedMs < beforeMs || m.next.IdentityRevoked(who)) {
			tm.dropTransaction(idle[who][0])
		}
	}

	btree.DeleteFunc(&tm.abortedRanges, func(a *transactionRange) bool {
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
func (v *View) StagedAfter(c *StageOffsets) int {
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

		for s := range btree.From(&g.staged, pairKey(uint64(t.Producer), 0)) {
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

// resolveStaged returns a copy of a group in which the staged offsets of a producer are committed or dropped. As in
// Kafka, a staged offset does not replace one that was sent later.
func (tm *transactionMachine) resolveStaged(old *KafkaGroup, producer int64, commit bool) *KafkaGroup {
	g := old.clone()
	for s := range btree.From(&old.staged, pairKey(uint64(producer), 0)) {
		if s.producer != producer {
			break
		}
		g.unstage(s)

		current, ok := g.Offset(s.Partition)
		superseded := ok && current.timeMs > s.timeMs
		if commit && tm.m.parts[s.Partition] != nil && !superseded {
			committed := s.CommittedOffset // Views share s.
			tm.m.queues.prepareCommit(g, &committed)
			g.setOffset(&committed)
		}
	}
	return g
}

// retireTransactions aborts the open transactions, and retires all transactional ids. Idle ids are included, because
// they may have begun a transaction in the lost entries.
func (tm *transactionMachine) retireTransactions(e *Effects) {
	// Iterate over a frozen copy, because the loop changes the trees.
	before := tm.m.next
	tm.m.next.freeze()
	for old := range before.Transactions() {
		t := *old
		if old.Phase == TransactionOpen {
			t = *tm.finishTransaction(old, TransactionAborted, e)
		}
		t.retired = true
		tm.setTransaction(&t)
	}
}
