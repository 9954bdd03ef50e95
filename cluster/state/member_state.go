package state

import "github.com/waxwing-mq/waxwing/internal/btree"

// memberView is the part of a View that has the cluster's nodes and their ticket keys.
type memberView struct {
	members        btree.Tree[string, Member]
	kafkaAddresses []SetKafkaAddress // by member number - 1; never changed in place
	kafkaLeaders   KafkaLeaders
	memories       []SetMemory // never changed in place
	ticketNumber   uint64
	tickets        []TicketKey // newest first; never changed in place
}

func (v *memberView) freeze() {
	btree.Freeze(&v.members)
}

// memberMachine applies the commands that change a memberView, and restores it from a checkpoint.
type memberMachine struct {
	*memberView
	m *Machine
}

func (*memberMachine) in(m *Machine) *memberMachine { return &m.members }
