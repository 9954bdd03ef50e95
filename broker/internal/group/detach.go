package group

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DetachedMax is how many detached leases an identity can have in one group.
const DetachedMax = 10_000

var errDetachedMax = apierror.Rejected(protocol.CodeLimit,
	fmt.Sprintf("this identity has %d leases in the group, which is the limit; ack or nack some records first",
		DetachedMax)).
	WithLimit("leases_per_identity")

// holderName returns the name under which the table has the detached leases of an identity.
func holderName(p identity.Principal) lease.Member {
	return lease.Member(groupstate.HolderOf(string(p)))
}

// taker is an identity with detached leases.
type taker struct {
	identity.Principal
	address string // from which it has last taken records; empty if that was under an earlier leader
}

// noteTakerLocked remembers the identity behind a holder name, which is a hash, for the list of members. It forgets
// identities that have no leases left. An empty address keeps the earlier one.
func (c *coordinator) noteTakerLocked(p identity.Principal, address string) {
	name := holderName(p)
	earlier, known := c.takers[name]
	if !known {
		maps.DeleteFunc(c.takers, func(other lease.Member, _ taker) bool {
			held, _ := c.table.Held(other)
			return held == 0
		})
	}

	c.takers[name] = taker{p, cmp.Or(address, earlier.address)}
}

// restoreDetached adds the detached leases of earlier leaders to a new coordinator. Their ack wait starts again,
// because extensions are not replicated.
func (c *coordinator) restoreDetached(g *groupstate.Group) {
	view := c.options.Replica.View()
	now := time.Now()
	for _, id := range Partitions(view, g) {
		cursor, _ := view.Cursor(c.id, id)
		for at, h := range cursor.DetachedLeases() {
			c.table.Register(now, lease.Member(h), lease.Record{Partition: id, Offset: at}, cursor.Attempt(at).Count+1, true)
		}
	}
}

// Detach implements Registration.
func (m *member) Detach(held []protocol.HeldRecord, done func(int, *apierror.Error)) {
	coord, holder := m.coordinator, groupstate.HolderOf(string(m.Principal))
	items, fail := m.transfer(held, lease.Member(holder))
	if len(items) == 0 {
		done(0, fail)
		return
	}

	cmd := state.Encode(&groupstate.DetachLeases{Group: coord.name, ID: coord.id, Resets: coord.resets,
		Holder: holder, Items: items})
	coord.options.Replica.Propose(cmd, func(r apply.Result, _ uint64, err error) {
		count := 0
		fail := coord.proposalError(&r, err)
		switch {
		case fail == nil:
			count = len(items)
		case len(r.Offsets) > 0 && r.Offsets[0] > 0: // A limit was reached after that many leases.
			count = int(r.Offsets[0])
			fail = nil
		}

		coord.onDetached(items, count)
		done(count, fail)
	})
}

// transfer moves the member's leases to another name in the table, and returns those that it has moved. It stops at
// DetachedMax, or at a record that the member no longer holds or may not read. It skips none, because the caller learns
// only how many leases from the start of the list were moved.
func (m *member) transfer(held []protocol.HeldRecord, to lease.Member) (items []groupstate.Lease, _ *apierror.Error) {
	coord := m.coordinator
	mayRead := coord.allowedPartitions(m.Principal, coord.options.Replica.View())

	coord.mu.Lock()
	defer coord.mu.Unlock()

	if coord.closed != nil {
		return nil, coord.closed
	}

	m.Window = 0 // The member gets no more records.
	coord.noteTakerLocked(m.Principal, m.Address)
	for _, h := range held {
		if n, _ := coord.table.Held(to); n >= DetachedMax {
			return items, errDetachedMax
		}
		r := lease.Record{Partition: topic.PartitionID(h.ID), Offset: topic.Offset(h.Offset)}
		if mayRead == nil || !mayRead(r.Partition) {
			break
		}
		if moved := coord.table.Transfer(m.Name, to, r, h.Attempt, len(held) == 1); !moved {
			break
		}
		items = append(items, groupstate.Lease{Partition: r.Partition, Offset: r.Offset, Attempt: h.Attempt})
	}

	return items, nil
}

// onDetached starts the ack wait of the first count leases. It frees the other records, which no client gets.
func (c *coordinator) onDetached(items []groupstate.Lease, count int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	for i, item := range items {
		r := lease.Record{Partition: item.Partition, Offset: item.Offset}
		if i < count {
			c.table.Undo(now, r) // The record stops settling, and stays with its new holder.
		} else {
			c.table.Return(r)
		}
	}

	// A settlement that has waited for these records came before the client was given their leases.
	c.answerRepeatsLocked(errNotHeld)
	c.signal()
}
