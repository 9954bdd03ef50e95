package memberstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/btree"
)

// MemberView is the part of a View that has the cluster's nodes and their ticket keys.
type MemberView struct {
	members        btree.Tree[string, Member]
	kafkaAddresses []SetKafkaAddress // by member number - 1; never changed in place
	kafkaLeaders   KafkaLeaders
	memories       []SetMemory // never changed in place
	ticketNumber   uint64
	tickets        []TicketKey // newest first; never changed in place
}

// Machine applies the commands that change a MemberView, and restores it from a checkpoint.
type Machine struct {
	*MemberView
	now *timeline.Point
}

// New returns a machine that changes v, and nothing else.
func New(v *MemberView, now *timeline.Point) *Machine { return &Machine{v, now} }

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() { btree.Freeze(&m.members) }
