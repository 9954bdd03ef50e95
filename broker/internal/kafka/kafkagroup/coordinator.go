package kafkagroup

import (
	"context"
	"hash/maphash"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/loglimit"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// expireEvery is how often the leader looks for expired offsets.
const expireEvery = 10 * time.Minute

// Replica is the part of cluster.Replica that a coordinator uses.
type Replica interface {
	View() *state.View
	LogTimeMs() int64
	ProposeUnlessRefused(ctx context.Context, cmd []byte) (apply.Result, uint64, error)
}

// Allowed reports whether an identity may still be a member of a group and read these topics. chain has the member's
// certificates, or is nil if they need no new check.
type Allowed func(principal string, chain []byte, group topic.Name, topics iter.Seq[topic.Name]) bool

// Coordinator coordinates all Kafka groups while this node leads. Its methods may be called by many goroutines.
type Coordinator struct {
	replica  Replica
	allowed  Allowed
	mayRead  MayRead
	logger   *slog.Logger
	logLimit loglimit.Limiter
	memory   memory
	rewrites rewrites

	offsetRequests offsetRequests

	computing pace // the time that each identity spends on targets
	postponed func()
	seed      maphash.Seed

	scanning sync.Map // The keys are the identities for which a group is matching topics against an expression now.

	revoked chan struct{} // signals to checkLoop that the revocations have changed

	mu     sync.Mutex
	start  func(*group)          // Guarded by mu. Starts the loop of a group. It is nil unless this node leads.
	groups map[topic.Name]*group // Guarded by mu. The groups whose loop is running.
}

// New makes the coordinator of a node. memberBytes limits the memory for all members together; 0 means no limit.
// postponed is called whenever an assignment must wait because its identity has used up its time.
func New(replica Replica, allowed Allowed, mayRead MayRead, memberBytes int, postponed func(),
	logger *slog.Logger) *Coordinator {
	return &Coordinator{replica: replica, allowed: allowed, mayRead: mayRead, logger: logger,
		groups: map[topic.Name]*group{}, memory: memory{size: memberBytes, byIdentity: map[string]int{}},
		postponed: postponed, seed: maphash.MakeSeed(), revoked: make(chan struct{}, 1)}
}

// Lead coordinates for one term, until ctx ends. The replica must have applied all entries of earlier terms.
func (c *Coordinator) Lead(ctx context.Context) {
	defer c.offsetRequests.clear()

	var loops sync.WaitGroup
	defer loops.Wait()

	c.setStart(func(g *group) { loops.Go(func() { g.loop(ctx) }) })
	defer c.setStart(nil)

	loops.Go(func() { c.checkLoop(ctx) })
	c.startStoredGroups(ctx)

	for tick.Pause(ctx, expireEvery) {
		c.expireOffsets(ctx)
	}
}

// Recheck removes the members whose certificates are revoked now. It does not wait.
func (c *Coordinator) Recheck() { tick.Wake(c.revoked) }

func (c *Coordinator) setStart(start func(*group)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.start = start
}

// log writes a line about a member of an identity, unless that identity has just caused the same one.
func (g *group) log(level slog.Level, message, principal string, attributes ...any) {
	skipped, allowed := g.coordinator.logLimit.Allow(principal, message)
	if allowed {
		common := []any{"group", g.name, "identity", principal, "suppressed", skipped}
		g.coordinator.logger.Log(context.Background(), level, message, append(common, attributes...)...)
	}
}

// expireOffsets proposes to delete the offsets and groups that have expired.
func (c *Coordinator) expireOffsets(ctx context.Context) {
	view := c.replica.View()
	for g := range view.KafkaGroups("") {
		if offsets, whole := view.Expired(g, c.replica.LogTimeMs()); !whole && len(offsets) == 0 {
			continue
		}
		cmd := state.Encode(&groupstate.DeleteKafkaGroup{Group: g.Name, OnlyExpired: true})
		if _, _, err := c.replica.ProposeUnlessRefused(ctx, cmd); err != nil {
			return // the next round tries again
		}
	}
}

// group returns a group and starts its loop if necessary. It returns nil if this node does not lead.
func (c *Coordinator) group(name topic.Name) *group {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.start == nil {
		return nil
	}
	if c.groups[name] == nil {
		c.groups[name] = &group{coordinator: c, name: name, calls: make(chan call), ended: make(chan struct{}),
			revoked: make(chan struct{}, 1), recheck: make(chan struct{}, 1), turnOver: make(chan struct{}, 1)}
		c.start(c.groups[name])
	}
	return c.groups[name]
}

func (c *Coordinator) forget(g *group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.groups, g.name)
}

// call is a function that the loop of a group runs, with the context of the term.
type call struct {
	run  func(context.Context, *group) error
	done chan error
}

// do runs a function in the loop of a group. The loop waits for nothing but the log, and ends with the term.
func (c *Coordinator) do(name topic.Name, run func(context.Context, *group) error) error {
	done := make(chan error, 1)
	for g := c.group(name); g != nil; g = c.group(name) {
		select {
		case g.calls <- call{run, done}:
			return <-done
		case <-g.ended: // The loop has just ended. The next round starts a new one, if this node still leads.
		}
	}
	return ErrNotCoordinator
}

// await waits for the answer to a join or a sync. If ctx ends first, the member's session timeout starts again.
func (c *Coordinator) await(ctx context.Context, name topic.Name, waiting chan answer) (Membership, error) {
	select {
	case a := <-waiting:
		return a.Membership, a.err
	case <-ctx.Done():
	}

	return Membership{}, c.do(name, func(_ context.Context, g *group) error {
		for _, m := range g.members {
			if m.waiting == waiting {
				m.reply(answer{})
			}
		}
		return ErrNotCoordinator
	})
}
