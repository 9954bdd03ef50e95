package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
)

func (m *Machine) onInitTransactions(c *txnstate.InitTransactions, e *apply.Effects) apply.Result {
	ended, r := m.transactions.InitTransactions(c, e)
	m.groups.ResolveStaged(ended, false)
	return r
}

func (m *Machine) onEndTransaction(c *txnstate.EndTransaction, e *apply.Effects) apply.Result {
	ended, r := m.transactions.EndTransaction(c, e)
	m.groups.ResolveStaged(ended, c.Commit)
	return r
}

func (m *Machine) onAbortTransaction(c *txnstate.AbortTransaction, e *apply.Effects) apply.Result {
	ended, r := m.transactions.AbortTransaction(c, e)
	m.groups.ResolveStaged(ended, false)
	return r
}

// onStageOffsets stores the offsets in the group, and the group's name in the transaction. Ending the transaction then
// commits or drops them.
func (m *Machine) onStageOffsets(c *groupstate.StageOffsets, _ *apply.Effects) apply.Result {
	t, r := m.transactions.WithGroup(&c.TransactionRef, c.Adds, c.Commit.Group)
	if t == nil {
		return r
	}

	// A limit can still refuse the group, so it is stored before the transaction.
	r = m.groups.StageOffsets(c, t.Producer)
	if r.Status.Done() {
		m.transactions.SetTransaction(t)
	}
	return r
}

// HasManyAborted reports whether the aborted ranges use more than half of the memory that one identity may use for
// transactions. The cleaner then removes their records. Any goroutine may call it.
func (m *Machine) HasManyAborted() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.transactions.HasManyAborted()
}
