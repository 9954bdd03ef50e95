package group

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// RetryDelay is the time between two tries to reach a coordinator, or to read records that this node could not read.
const RetryDelay = 100 * time.Millisecond

// Options configure Coordinators.
type Options struct {
	NodeID    string
	Replica   *cluster.Replica
	Store     *tier.Log
	Authority *authz.Authority
	Identity  *identity.Source
	Quotas    *quota.Storage
	Reads     *readbudget.Budget
	Logger    *slog.Logger

	// Share returns the account to which the memory of an identity's groups is charged.
	Share func(identity.Principal) Share

	// Failed counts an error that no client gets.
	Failed func(*apierror.Error)

	// Connected is called when members of this node can register with a leader.
	Connected func()

	// KafkaStatus returns State and Waiting of a Kafka group, or nil if this node does not lead. It may wait for the
	// log. Other nodes ask for it over the link for groups.
	KafkaStatus func(topic.Name) *protocol.KafkaGroupInfo
}

// Coordinators are the coordinators of all consumer groups, as one node sees them: those on this node while it is the
// leader, and otherwise those at the other end of a link to the leader. Their methods may be called by many goroutines.
type Coordinators struct {
	options Options
	work    sync.WaitGroup // the loops of all coordinators, including those for dead letters

	connector  *peer.Reconnector
	linkNeeded atomic.Bool                // set once this node has needed a coordinator on another node
	link       atomic.Pointer[leaderLink] // nil while no link is open

	lagScans  lagScans
	termStart atomic.Pointer[termStart] // nil while no lease of an earlier leader can be claimed

	mu      sync.Mutex
	closed  bool                           // Guarded by mu.
	term    uint64                         // Guarded by mu. It is 0 while this node does not lead.
	byGroup map[topic.GroupID]*coordinator // Guarded by mu.
	reached chan struct{}                  // Guarded by mu. Closed and replaced by onConnected.
}

// New makes the coordinators of a node.
func New(o Options) *Coordinators {
	c := &Coordinators{options: o, reached: make(chan struct{}), lagScans: lagScans{byKey: map[lagPosition]lagScan{}}}
	c.connector = peer.NewReconnector(peer.ReconnectorOptions{Target: c.linkTarget, Serve: c.serveLeaderLink,
		Dial: func(ctx context.Context, to peer.Node) (*peer.Conn, error) {
			return o.Replica.OpenLink(ctx, to, protocol.PeerGroup)
		},
		Failed: func(to peer.Node, err error) {
			o.Logger.Debug("no link to the coordinators of groups", "leader", to.ID, "error", err)
		},
		PauseMin: RetryDelay, PauseMax: RetryDelay})
	return c
}

// Run follows the leadership until ctx ends.
func (c *Coordinators) Run(ctx context.Context) {
	c.options.Replica.SetRunningJobs(c.runningRecords)

	var work sync.WaitGroup
	defer work.Wait()
	source := c.options.Replica.Leadership()
	work.Go(func() { source.Follow(ctx, c.connector) })
	for l := range source.Changes(ctx) {
		c.followTerm(l)
		if l.Ready {
			c.onConnected()
		}
	}
}

// onConnected announces that this node has begun to coordinate, or has opened a link to the leader.
func (c *Coordinators) onConnected() {
	c.mu.Lock()
	close(c.reached)
	c.reached = make(chan struct{})
	c.mu.Unlock()
	c.options.Connected()
}

// awaitLeader waits for a link to the leader, or until this node coordinates: then the link is nil. ok is false if ctx
// ends first.
func (c *Coordinators) awaitLeader(ctx context.Context) (_ *leaderLink, ok bool) {
	for {
		now, changed := c.options.Replica.Leadership().Watch()
		c.mu.Lock()
		term, reached := c.term, c.reached
		c.mu.Unlock()

		if !now.Self {
			if l := c.leaderLink(); l != nil {
				return l, true
			}
		} else if term == now.Term {
			return nil, true
		}

		select {
		case <-changed:
		case <-reached:
		case <-ctx.Done():
			return nil, false
		}
	}
}

// followTerm starts with no coordinators in each term: leases are valid for one term only.
func (c *Coordinators) followTerm(l leader.Info) {
	term := uint64(0)
	if l.Ready {
		term = l.Term
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if term != c.term && !c.closed {
		c.endAllLocked(errNotCoordinator)
		c.term = term
		if term != 0 {
			c.acceptClaims()
		}
	}
}

// endAllLocked ends and forgets all coordinators.
func (c *Coordinators) endAllLocked(why *apierror.Error) {
	for _, coord := range c.byGroup {
		coord.close(why)
	}
	c.term, c.byGroup = 0, map[topic.GroupID]*coordinator{}
}

// Close ends all coordinators and waits for their loops.
func (c *Coordinators) Close() {
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		c.endAllLocked(apierror.ErrShutdown)
	}
	c.mu.Unlock()
	c.work.Wait()
}

// Refresh ends the coordinators of deleted groups, and lets those that a change concerns check their rights, settings
// and topics again.
func (c *Coordinators) Refresh(change *authz.Change) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// The view is read under the lock. An older one could lack a new group, which would then count as deleted.
	view := c.options.Replica.View()
	for id, coord := range c.byGroup {
		if change.SparesGroup(coord.name) && coord.topics.skip(change) {
			continue
		}

		if _, fail := coord.group(view); fail != nil {
			coord.close(fail)
			delete(c.byGroup, id)
		}
		coord.refresh.Store(true)
		coord.signal()
	}
}

// forget drops a coordinator that has ended.
func (c *Coordinators) forget(coord *coordinator) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byGroup[coord.id] == coord {
		delete(c.byGroup, coord.id)
	}
}

// Count is the number of groups that this node coordinates.
func (c *Coordinators) Count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byGroup)
}

// Register registers a member with the coordinator of its group, here or on the leader. held are the records that it
// already holds. It returns nil if the coordinator cannot be reached yet: try again after RetryDelay.
func (c *Coordinators) Register(g *groupstate.Group, m *Member, held []protocol.HeldRecord) Registration {
	if c.options.Replica.IsLeader() {
		if coord := c.coordinatorOf(g); coord != nil {
			r := &member{Member: *m, coordinator: coord, node: c.options.NodeID}

			// After any other error the member tries again. A replaced member must not.
			switch coord.join(r, held) {
			case nil:
				return r
			case errReplaced:
				m.Receiver.Ended(errReplaced)
			}
		}
		return nil
	}

	if l := c.leaderLink(); l != nil {
		return l.register(g, m, held)
	}
	return nil
}

// coordinatorOf returns the coordinator of a group and creates it if necessary. It is nil if this node is not the
// leader, or if the group was reset after the caller had read g.
func (c *Coordinators) coordinatorOf(g *groupstate.Group) *coordinator {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.term == 0 {
		return nil
	}

	coord := c.byGroup[g.ID]
	if coord != nil && coord.resets == g.Resets {
		return coord
	}
	if coord != nil && coord.resets > g.Resets {
		return nil
	}
	if coord != nil {
		// The group was reset, so the old leases and positions mean nothing.
		coord.close(ErrReset)
	}

	coord = &coordinator{options: &c.options, all: c, name: g.Name, id: g.ID, resets: g.Resets, term: c.term,
		wake: make(chan struct{}, 1), table: c.newTable(g), members: map[lease.Member]*member{},
		takers: map[lease.Member]taker{}}

	coord.table.OnRoom = coord.reopenLocked
	coord.withholdInherited()
	coord.restoreDetached(g)
	c.byGroup[g.ID] = coord
	return coord
}

func (c *Coordinators) newTable(g *groupstate.Group) *lease.Table {
	t := lease.New(settingsOf(g))
	if needsLookahead(&g.Spec) {
		t = lease.NewScanning(settingsOf(g))
	}

	t.LocalTime = c.timeOfLog
	t.Counted = func(r lease.Record, delivery uint64) uint64 {
		return countedAttempts(c.options.Replica.View(), g.ID, r, delivery)
	}
	t.RemovedBelow = func(id topic.PartitionID) topic.Offset {
		p, _ := c.options.Replica.View().Partition(id)

		// Tiered records are scanned as well, so that none is leased while it cannot be downloaded.
		if p.Tier != nil {
			return max(p.RemovedBelow, p.Tier.End)
		}
		return p.RemovedBelow
	}
	return t
}

// timeOfLog converts a log time to a time of this node's monotonic clock.
func (c *Coordinators) timeOfLog(logMs int64) time.Time {
	wait := logMs - c.options.Replica.LogTimeMs()
	if wait <= 0 {
		return time.Time{} // it is past
	}
	return time.Now().Add(time.Duration(wait) * time.Millisecond)
}
