package state

import "github.com/waxwing-mq/waxwing/internal/btree"

// transactionView is the part of a View that has the transactions.
type transactionView struct {
	transactions     btree.Tree[string, *transactionalID]  // by transactionKey
	openTransactions btree.Tree[string, *Transaction]      // the full form of the open transactions
	openRanges       btree.Tree[string, *transactionRange] // by partition and first offset
	abortedRanges    btree.Tree[string, *transactionRange] // by abortedKey
}

func (v *transactionView) freeze() {
	btree.Freeze(&v.transactions)
	btree.Freeze(&v.openTransactions)
	btree.Freeze(&v.openRanges)
	btree.Freeze(&v.abortedRanges)
}

// transactionMachine applies the commands that change a transactionView, and restores it from a checkpoint.
type transactionMachine struct {
	*transactionView
	m *Machine
}

func (*transactionMachine) in(m *Machine) *transactionMachine { return &m.transactions }
