package group

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

const leasesTimeout = 2 * time.Second // for the leader to say who holds records

// Leases says who holds records of a group. A node that does not lead asks the leader.
func (c *Coordinators) Leases(ctx context.Context, g *state.Group) protocol.GroupMembers {
	ctx, cancel := context.WithTimeout(ctx, leasesTimeout)
	defer cancel()
	if link, _ := c.awaitLeader(ctx); link != nil {
		return link.leases(ctx, g)
	}
	return c.localLeases(g)
}

// localLeases returns the leases that this node knows as the leader. On another node they are not Known.
func (c *Coordinators) localLeases(g *state.Group) (m protocol.GroupMembers) {
	if !c.options.Replica.IsLeader() {
		return m
	}

	l := c.coordinatorOf(g) // it restores the detached leases
	if l == nil {
		return m
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.table.InFlight() > 0 && l.closed == nil {
		l.startLocked(identity.Principal(g.CreatedBy)) // they must expire
	}

	members := l.describeMembersLocked()
	m = protocol.GroupMembers{Known: true, InFlight: uint64(l.table.InFlight()), Count: uint64(len(members))}
	m.List = slices.SortedFunc(maps.Values(members), func(a, b protocol.GroupMember) int {
		return cmp.Or(cmp.Compare(b.Held, a.Held), cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.ID, b.ID))
	})
	m.List = m.List[:min(len(m.List), protocol.GroupMembersMax)]
	oldest := slices.SortedFunc(l.table.Leases(), func(a, b lease.Lease) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	view := c.options.Replica.View()

	for _, h := range oldest[:min(len(oldest), protocol.GroupRecordsMax)] {
		p, _ := view.Partition(h.Partition)
		m.Work = append(m.Work, protocol.GroupWork{Identity: members[h.Member].Identity, Member: members[h.Member].ID,
			AgeMs: time.Since(h.Since).Milliseconds(), GroupRecord: protocol.GroupRecord{Topic: string(p.Topic),
				Partition: p.Index, Offset: int64(h.Offset), Attempt: h.Attempt}})
	}
	return m
}

// describeMembersLocked returns the members, and the identities that have detached leases.
func (c *coordinator) describeMembersLocked() map[lease.Member]protocol.GroupMember {
	list := map[lease.Member]protocol.GroupMember{}
	add := func(name lease.Member, p identity.Principal, node string) {
		held, _ := c.table.Held(name)
		list[name] = protocol.GroupMember{ID: hex.EncodeToString(name[:4]), Identity: string(p), Node: node,
			Held: uint64(held)}
	}

	for name := range c.table.Holders() {
		add(name, c.takers[name], "")
	}

	for name, m := range c.members {
		add(name, m.Principal, m.node)
	}
	return list
}
