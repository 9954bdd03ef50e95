package group

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/protocol"
)

// leasesTimeout is how long Leases, CountLeases and KafkaStatus wait for the leader. Descriptions can be large, so
// for Leases and KafkaStatus it restarts while the link makes progress.
const leasesTimeout = 2 * time.Second

// Leases says who holds records of a group. A node that does not lead asks the leader.
func (c *Coordinators) Leases(ctx context.Context, g *groupstate.Group) protocol.GroupMembers {
	ctx, cancel := progress.WithTimeout(ctx, leasesTimeout, context.DeadlineExceeded)
	defer cancel()
	if link, _ := c.awaitLeader(ctx); link != nil {
		return link.describe(ctx, g.Name).Members
	}
	return c.localLeases(g)
}

// localLeases describes the busiest members and the oldest leases of a group. Only the leader knows them: on another
// node, Known is false in the result.
func (c *Coordinators) localLeases(g *groupstate.Group) (result protocol.GroupMembers) {
	if !c.options.Replica.IsLeader() {
		return result
	}

	// A group without members can still have detached leases, which take requests leave behind. coordinatorOf creates the
	// coordinator if necessary, which restores them.
	coord := c.coordinatorOf(g)
	if coord == nil {
		return result
	}

	coord.mu.Lock()
	defer coord.mu.Unlock()

	if coord.table.InFlight() > 0 && coord.closed == nil {
		coord.startLocked(identity.Principal(g.CreatedBy)) // Restored leases expire only while the loop runs.
	}

	members := coord.describeMembersLocked()
	result = protocol.GroupMembers{Known: true, InFlight: uint64(coord.table.InFlight()), Count: uint64(len(members))}
	if fail := coord.limit.current(); fail != nil {
		result.Limit = fail.Limit() + ": " + fail.Text()
	}

	result.List = slices.SortedFunc(maps.Values(members), func(a, b protocol.GroupMember) int {
		return cmp.Or(cmp.Compare(b.Held, a.Held), cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.ID, b.ID))
	})
	result.List = result.List[:min(len(result.List), protocol.GroupMembersMax)]

	oldest := slices.SortedFunc(coord.table.Leases(), func(a, b lease.Lease) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	view := c.options.Replica.View()

	for _, h := range oldest[:min(len(oldest), protocol.GroupRecordsMax)] {
		p, _ := view.Partition(h.Partition)
		holder := members[h.Member]
		result.Work = append(result.Work, protocol.GroupWork{Identity: holder.Identity, Member: holder.ID,
			AgeMs: time.Since(h.Since).Milliseconds(), GroupRecord: protocol.GroupRecord{Topic: string(p.Topic),
				Partition: p.Index, Offset: int64(h.Offset), Attempt: countedAttempts(view, g.ID, h.Record, h.Attempt)}})
	}
	return result
}

// describeMembersLocked returns the members, and the identities that have detached leases.
func (c *coordinator) describeMembersLocked() map[lease.Member]protocol.GroupMember {
	list := map[lease.Member]protocol.GroupMember{}
	add := func(name lease.Member, p identity.Principal, node, address string) {
		held, _ := c.table.Held(name)
		list[name] = protocol.GroupMember{ID: hex.EncodeToString(name[:4]), Identity: string(p), Node: node,
			Address: address, Held: uint64(held)}
	}

	for name := range c.table.Holders() {
		add(name, c.takers[name].Principal, "", c.takers[name].address)
	}

	for name, m := range c.members {
		add(name, m.Principal, m.node, m.Address)
	}
	return list
}
