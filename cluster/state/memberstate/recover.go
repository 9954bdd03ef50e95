package memberstate

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/btree"
)

// CheckRecovery returns the nodes that are lost if only survivor continues the cluster. others are the nodes of raft's
// configuration, which need not be known. A restore has no survivor.
func (m *Machine) CheckRecovery(survivor string, others []string) (lost []Member, _ apply.Result) {
	if own, _ := m.Member(survivor); own.Removed {
		return nil, apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf("node %s was removed", survivor)}
	}

	lost, unknown := m.lostMembers(survivor, others)
	if btree.Len(&m.members)+unknown > MembersMax {
		return nil, apply.Result{Status: apply.StatusLimit,
			Text: fmt.Sprintf("at most %d nodes are remembered, removed ones included", MembersMax)}
	}

	return lost, apply.Result{}
}

// lostMembers returns the nodes that a recovery removes, and how many of them were not known before.
func (m *Machine) lostMembers(survivor string, others []string) (list []Member, unknown int) {
	for _, old := range m.Members() {
		if old.Node != survivor && !old.Removed {
			list = append(list, old)
		}
	}

	for _, node := range others {
		_, known := btree.Get(&m.members, node)
		if known || node == "" || node == survivor ||
			slices.ContainsFunc(list, func(o Member) bool { return o.Node == node }) {
			continue
		}
		list = append(list, Member{Node: node})
		unknown++
	}

	return list, unknown
}

// KeepOnly makes survivor the only member, after CheckRecovery.
func (m *Machine) KeepOnly(survivor string, lost []Member, e *apply.Effects) {
	m.dropTickets(e) // The lost nodes know the ticket keys.

	// Tombstones keep the lost nodes, which may have other entries, from joining the new cluster.
	for _, gone := range lost {
		gone.Removed = true
		gone.Standby = false
		gone.EncryptionKey = EncryptionKey{}
		m.putMember(gone, e)
	}

	// The only member must be able to vote.
	if own, _ := m.Member(survivor); own.Standby {
		own.Standby = false
		m.putMember(own, e)
	}

	// A restore starts on new nodes, which may reuse the old node ids.
	if survivor == "" {
		m.members = btree.Tree[string, Member]{}
		m.ticketNumber = 0
		m.kafkaAddresses = nil
		m.memories = nil
	}

	e.Change |= apply.ChangedMembers
}
