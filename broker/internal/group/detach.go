package group

import (
	"fmt"
	"maps"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DetachedMax is how many detached leases an identity can have in one group.
const DetachedMax = 10_000

var errDetachedMax = apierror.Rejected(protocol.CodeLimit,
	fmt.Sprintf("this identity has %d leases in the group, which is the limit; settle some first", DetachedMax)).
	WithLimit("leases_per_identity")

// holderName returns the name under which the table has the detached leases of an identity.
func holderName(p identity.Principal) lease.Member { return lease.Member(state.HolderOf(string(p))) }

// noteTakerLocked remembers whose name that is, for as long as it has leases.
func (c *coordinator) noteTakerLocked(p identity.Principal) {
	name := holderName(p)
	if c.takers[name] == "" {
		maps.DeleteFunc(c.takers, func(other lease.Member, _ identity.Principal) bool {
			held, _ := c.table.Held(other)
			return held == 0
		})
		c.takers[name] = p
	}
}

// restoreDetached adds the detached leases of earlier leaders to a new coordinator. Their ack wait starts again,
// because extensions are not replicated.
func (c *coordinator) restoreDetached(g *state.Group) {
	view := c.options.Replica.View()
	now := time.Now()
	for _, id := range Partitions(view, g) {
		cur, _ := view.Cursor(c.id, id)
		for at, h := range cur.DetachedLeases() {
			c.table.Register(now, lease.Member(h), lease.Record{Partition: id, Offset: at}, cur.Attempt(at).Count+1, true)
		}
	}
}

// Detach implements Registration.
func (m *member) Detach(held []protocol.HeldRecord, done func(int, *apierror.Error)) {
	l, holder := m.coordinator, state.HolderOf(string(m.Principal))
	items, fail := m.transfer(held, lease.Member(holder))
	if len(items) == 0 {
		done(0, fail)
		return
	}

	cmd := state.Encode(&state.DetachLeases{Group: l.name, ID: l.id, Resets: l.resets, Holder: holder, Items: items})
	l.options.Replica.Propose(cmd, func(r state.Result, _ uint64, err error) {
		count := 0
		fail := l.proposalError(&r, err)
		switch {
		case fail == nil:
			count = len(items)
		case len(r.Offsets) > 0 && r.Offsets[0] > 0: // a limit stopped it there
			count = int(r.Offsets[0])
			fail = nil
		}

		l.onDetached(items, count)
		done(count, fail)
	})
}

// transfer moves the member's leases to another name in the table. It stops at the limit, or at a lease that has ended.
func (m *member) transfer(held []protocol.HeldRecord, to lease.Member) (items []state.Lease, _ *apierror.Error) {
	l := m.coordinator
	may := l.allowedPartitions(m.Principal, l.options.Replica.View())

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed != nil {
		return nil, l.closed
	}

	m.Window = 0
	l.noteTakerLocked(m.Principal)
	for _, h := range held {
		if n, _ := l.table.Held(to); n >= DetachedMax {
			return items, errDetachedMax
		}
		r := lease.Record{Partition: topic.PartitionID(h.ID), Offset: topic.Offset(h.Offset)}
		if may == nil || !may(r.Partition) || !l.table.Transfer(m.Name, to, r, h.Attempt, len(held) == 1) {
			break
		}
		items = append(items, state.Lease{Partition: r.Partition, Offset: r.Offset, Attempt: h.Attempt})
	}

	return items, nil
}

// onDetached starts the ack wait of the first count leases. It frees the other records, which no client gets.
func (c *coordinator) onDetached(items []state.Lease, count int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	for i, item := range items {
		if r := (lease.Record{Partition: item.Partition, Offset: item.Offset}); i < count {
			c.table.Undo(now, r)
		} else {
			c.table.Return(r)
		}
	}

	c.answerRepeatsLocked(errNotHeld) // The take had not even returned these leases.
	c.signal()
}
