package group

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var (
	errNeedsUpgrade = apierror.Rejected(protocol.CodeConflict,
		"this needs cluster version 4; upgrade all nodes, and run: waxwing cluster finalize-upgrade")
	errAwaitsClaims = apierror.Rejected(protocol.CodeNotLeader,
		"a worker may still hold the record from before the election; try again")
)

// FindLeases returns who holds a record in each of the groups, by group. A node that does not lead asks the leader.
func (c *Coordinators) FindLeases(ctx context.Context, m *protocol.LeaseFind) (map[topic.GroupID]protocol.FoundLease,
	*apierror.Error) {
	if !c.options.Replica.View().Has(feature.Operators) {
		return nil, errNeedsUpgrade
	}

	ctx, cancel := context.WithTimeout(ctx, leasesTimeout)
	defer cancel()

	var response protocol.Message
	if link, _ := c.awaitLeader(ctx); link == nil {
		response = c.findLocalLeases(m)
	} else {
		response, _ = link.link.Call(ctx, m) // After an error there is no response.
	}

	found, ok := response.(*protocol.LeasesFound)
	if !ok {
		return nil, ErrUnreachable
	}

	leases := map[topic.GroupID]protocol.FoundLease{}
	for _, l := range found.Leases {
		leases[topic.GroupID(l.Group)] = l
	}
	return leases, nil
}

// findLocalLeases returns protocol.LeasesFound, or an error if this node does not lead.
func (c *Coordinators) findLocalLeases(m *protocol.LeaseFind) protocol.Message {
	if !c.options.Replica.Leadership().Get().Ready {
		return errNotCoordinator.Message()
	}

	found := &protocol.LeasesFound{}
	for g := range c.options.Replica.View().Groups("") {
		if !slices.Contains(m.Groups, uint64(g.ID)) {
			continue
		}

		// coordinatorOf also restores the leases of workers that use HTTPS.
		coord := c.coordinatorOf(g)
		if coord == nil {
			return errNotCoordinator.Message()
		}
		if l, ok := coord.findLease(recordOf(m.ID, m.Offset)); ok {
			found.Leases = append(found.Leases, l)
		}
	}
	return found
}

func recordOf(partition uint64, offset int64) lease.Record {
	return lease.Record{Partition: topic.PartitionID(partition), Offset: topic.Offset(offset)}
}

func (c *coordinator) findLease(r lease.Record) (_ protocol.FoundLease, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	l, ok := c.table.LeaseAt(r)
	if !ok {
		return protocol.FoundLease{}, false
	}

	holder := c.describeMembersLocked()[l.Member]
	return protocol.FoundLease{Group: uint64(c.id), Attempt: l.Attempt, AgeMs: uint64(time.Since(l.Since).Milliseconds()),
		Identity: holder.Identity, Address: holder.Address, Node: holder.Node}, true
}

// Operate retries or sets aside records for an operator, here or on the leader, and waits for the result. It fills in
// who the operator is. Stale in the result lists the records that it has left alone: those that are running or settled,
// and for a retry those without a delay.
func (c *Coordinators) Operate(ctx context.Context, operator *identity.Peer,
	m protocol.LeaseOperate) (*protocol.Settled, *apierror.Error) {
	if !c.options.Replica.View().Has(feature.Operators) {
		return nil, errNeedsUpgrade
	}

	m.Principal = string(operator.Principal)
	m.SPKI = operator.SPKI
	return askCoordinator(ctx, c, operator,
		func(link *leaderLink, revocationVer uint64, done func(*protocol.Settled, *apierror.Error)) {
			m.RevocationVer = revocationVer
			if link == nil {
				c.operate(&m, done)
				return
			}

			ask(link, &m, func(a *protocol.Settled, fail *apierror.Error) {
				if fail == nil {
					a = &protocol.Settled{Applied: a.Applied, Stale: slices.Clone(a.Stale)} // The link reuses the message.
				}
				done(a, fail)
			})
		})
}

// operate is Operate on the leader. It does not keep m.
func (c *Coordinators) operate(m *protocol.LeaseOperate, done func(*protocol.Settled, *apierror.Error)) {
	if m.RevocationVer < c.options.Authority.Version().Revocations {
		done(nil, errRevocationsBehind)
		return
	}

	g, fail := Current(c.options.Replica.View(), topic.Name(m.Group), topic.GroupID(m.ID), m.Resets)
	if fail == ErrReset {
		fail = apierror.Rejected(protocol.CodeConflict, "the group was reset meanwhile; look at it again")
	}
	if fail != nil {
		done(nil, fail)
		return
	}

	coord := c.coordinatorOf(g)
	if coord == nil {
		done(nil, errNotCoordinator)
		return
	}

	var operator lease.Member
	rand.Read(operator[:])
	items, stale, fail := coord.seize(g, operator, m)
	if len(items) == 0 {
		done(&protocol.Settled{Stale: stale}, fail)
		return
	}

	coord.propose(identity.Principal(m.Principal), m.SPKI, items, func(fail *apierror.Error, index uint64) {
		coord.releaseSeized(operator, items)
		done(&protocol.Settled{Applied: index, Stale: stale}, fail)
	})
}

// seize takes the records that can be changed away from the workers, and returns their settlements. stale has the
// indexes of the other records.
func (c *coordinator) seize(g *groupstate.Group, operator lease.Member,
	m *protocol.LeaseOperate) (items []groupstate.Settlement,
	stale []uint64, _ *apierror.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed != nil {
		return nil, nil, c.closed
	}

	now := time.Now()
	view := c.options.Replica.View() // Under the lock, it has all settlements that the table knows of.
	attempts := map[lease.Record]uint64{}
	for i, named := range m.Records {
		r := recordOf(named.ID, named.Offset)
		cursor, exists := view.Cursor(c.id, r.Partition)
		_, isRunning := c.table.LeaseAt(r)
		_, isRepeated := attempts[r]
		if !exists || isRunning || isRepeated || cursor.Settled(r.Offset) || r.Offset >= view.Stable(r.Partition) {
			stale = append(stale, uint64(i))
			continue
		}

		past := cursor.Attempt(r.Offset)
		mayBeHeld := c.table.IsWithheld(r) && !c.all.timeOfLog(past.DueMs).After(now)
		if mayBeHeld && now.Before(c.claimsUntil) {
			return nil, nil, errAwaitsClaims
		}
		if m.Op == protocol.RecordRetry && past.Count == 0 {
			stale = append(stale, uint64(i))
			continue
		}

		item := operatorSettlement(m, r, past)
		attempts[r] = item.Attempt
		items = append(items, item)
	}

	c.startLocked(identity.Principal(g.CreatedBy))
	c.table.Seize(now, operator, attempts)
	return items, stale, nil
}

// retriedPrefix begins the reason of a failed record whose delay an operator has ended.
const retriedPrefix = "retried by an operator: "

// PostponedByWorker reports whether a record's last real delivery was postponed, and so has not failed.
func PostponedByWorker(a groupstate.Attempt) bool {
	return a.LastPostponed && !strings.HasPrefix(a.Reason, retriedPrefix)
}

// operatorSettlement returns the settlement for one record. Both kinds keep its last error and its count of attempts.
func operatorSettlement(m *protocol.LeaseOperate, r lease.Record, past groupstate.Attempt) groupstate.Settlement {
	s := groupstate.Settlement{Partition: r.Partition, Offset: r.Offset, Count: 1, Attempt: past.Count}
	if m.Op == protocol.RecordRetry {
		// A delivery that is postponed without a delay replaces the due time, and uses up no attempt.
		s.Op = groupstate.SettlePostpone
		s.Attempt++
		s.Reason = past.Reason
		if !past.LastPostponed {
			s.Reason = retriedPrefix + past.Reason
		}
		return s
	}

	s.Op = groupstate.SettleDead
	s.DeadLetter = &groupstate.DeadLetter{Reason: "set aside by " + m.Principal}
	if past.Reason != "" {
		s.DeadLetter.Reason += ": " + past.Reason
	}
	return s
}

// releaseSeized returns the records whose settlement has failed. Their leases would otherwise expire, which would count
// as an attempt.
func (c *coordinator) releaseSeized(operator lease.Member, items []groupstate.Settlement) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, s := range items {
		r := lease.Record{Partition: s.Partition, Offset: s.Offset}
		if l, ok := c.table.LeaseAt(r); ok && l.Member == operator {
			c.table.Return(r)
		}
	}
	c.signal()
}
