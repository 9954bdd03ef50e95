package kafkagroup

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// An election, a revocation and the periodic check give work to all groups, which get it one after the other. Go runs
// ready goroutines in order, so thousands of them would hold up raft's heartbeats until this node loses its leadership.
// A group serves its members before its turn, too.

// turnMax is how long the next group waits for the one before it. So a group that is slow, or is writing to the log,
// hardly delays the others.
const turnMax = 10 * time.Millisecond

// startStoredGroups starts the groups that have members. If those never come back, only the loop can time them out.
func (c *Coordinator) startStoredGroups(ctx context.Context) {
	var names []topic.Name
	for stored := range c.replica.View().KafkaGroups("") {
		if len(stored.Members) > 0 {
			names = append(names, stored.Name)
		}
	}

	for _, name := range names {
		if ctx.Err() != nil {
			return
		}
		c.group(name).awaitTurn()
	}
}

// checkLoop has all groups check the rights of their members, periodically and after each revocation, until ctx ends.
func (c *Coordinator) checkLoop(ctx context.Context) {
	periodic := time.NewTicker(recheckEvery)
	defer periodic.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-c.revoked:
			c.signalInTurn(ctx, func(g *group) chan struct{} { return g.revoked })
		case <-periodic.C:
			c.signalInTurn(ctx, func(g *group) chan struct{} { return g.recheck })
		}
	}
}

// signalInTurn sends a signal to each running group.
func (c *Coordinator) signalInTurn(ctx context.Context, signalOf func(*group) chan struct{}) {
	c.mu.Lock()
	groups := slices.Collect(maps.Values(c.groups))
	c.mu.Unlock()

	for _, g := range groups {
		if ctx.Err() != nil {
			return
		}

		// Nobody may have waited for the end of the group's last turn.
		select {
		case <-g.turnOver:
		default:
		}

		tick.Wake(signalOf(g))
		g.awaitTurn()
	}
}

// awaitTurn waits until the group has done the work of its turn, for at most turnMax.
func (g *group) awaitTurn() {
	select {
	case <-g.turnOver:
	case <-g.ended:
	case <-time.After(turnMax):
	}
}
