package group

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	membersShown  = 500
	leasesTimeout = 2 * time.Second // for the leader to say who holds records
)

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
	c.mu.Lock()
	l, leads := c.byGroup[g.ID], c.term != 0
	c.mu.Unlock()
	if m.Known = leads; l == nil {
		return m
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m.InFlight, m.Count = uint64(l.table.InFlight()), uint64(len(l.members))
	for name, member := range l.members {
		m.List = append(m.List, protocol.GroupMember{Identity: string(member.Principal), Node: member.node,
			Held: uint64(l.table.Held(name))})
	}
	slices.SortFunc(m.List, func(a, b protocol.GroupMember) int {
		return cmp.Or(cmp.Compare(b.Held, a.Held), cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Node, b.Node))
	})
	m.List = m.List[:min(len(m.List), membersShown)]
	return m
}
