package txnstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
)

// TransactionView is the part of a View that has the transactions.
type TransactionView struct {
	topicstate.TopicView

	transactions     btree.Tree[string, *transactionalID]  // by transactionKey
	openTransactions btree.Tree[string, *Transaction]      // the full form of the open transactions
	openRanges       btree.Tree[string, *transactionRange] // by partition and first offset
	abortedRanges    btree.Tree[string, *transactionRange] // by abortedKey
}

// Machine applies the commands that change a TransactionView, and restores it from a checkpoint.
type Machine struct {
	*TransactionView
	parts  *topicstate.Appender
	limits *apply.Limits

	// These follow from the view.
	open    *apply.Counter // the open transactions of each identity
	bytes   *apply.Counter // their memory, and that of the aborted ranges
	idleIDs idleIDs
}

// New returns a machine for a view without transactions. It appends their markers through parts.
func New(v *TransactionView, parts *topicstate.Appender, limits *apply.Limits) *Machine {
	return &Machine{TransactionView: v, parts: parts, limits: limits, open: apply.NewCounter(), bytes: apply.NewCounter(),
		idleIDs: idleIDs{apply.NewCounter(), map[string][]*transactionalID{}}}
}

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() {
	btree.Freeze(&m.transactions)
	btree.Freeze(&m.openTransactions)
	btree.Freeze(&m.openRanges)
	btree.Freeze(&m.abortedRanges)
}

// countTransaction counts an open transaction: n is 1 when it is added, -1 when it is removed.
func (m *Machine) countTransaction(t *Transaction, n int) {
	m.open.Add(t.Owner.Principal, n)
	m.bytes.Add(t.Owner.Principal, n*t.bytes())
}

// Uses returns the use of the limits of transactions.
func (m *Machine) Uses() []apply.Use {
	l := m.limits
	return []apply.Use{
		m.open.Use(apply.LimitTransactions, l.Transactions, apply.IdentityLimit(l.Transactions)),
		m.bytes.Use(apply.LimitTransactionBytes, l.TransactionBytes, apply.IdentityLimit(l.TransactionBytes)),
	}
}

// HasManyAborted reports whether the aborted ranges use more than half of the memory that one identity may use.
func (m *Machine) HasManyAborted() bool {
	return btree.Len(&m.abortedRanges)*transactionPartBytes > apply.IdentityLimit(m.limits.TransactionBytes)/2
}
