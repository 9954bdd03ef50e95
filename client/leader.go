package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Every broker accepts records and forwards them to the leader. To save that hop, the producer moves to a second
// connection to the leader, if Options.Servers has its address. Subscriptions and requests stay where they are. If the
// second connection is lost, the producer returns to the first one at once. Unanswered batches are sent again
// unchanged, so a move neither loses nor duplicates records, and keeps their order.

// Timing of the move to the leader.
const (
	// A move waits one to two times this long, to spread out clients and in case another election follows.
	moveDelay    = 200 * time.Millisecond
	moveDelayMax = time.Minute // longest pause before retrying an unusable leader
	drainTimeout = time.Second // batches still unanswered then are sent again elsewhere
)

var errMoved = errors.New("publishing has moved to another connection")

// moveAfter is the pause before the next move after a number of failures in a row.
func moveAfter(failures int) time.Duration {
	d := min(moveDelay<<min(failures, 10), moveDelayMax/2)
	return d + rand.N(d)
}

// leaderLoop moves the producer to the leader and back until ctx ends.
func (c *Client) leaderLoop(ctx context.Context) {
	var (
		held     *session // the latest connection to a leader
		target   string
		failures int
		due      time.Time
	)
	for ctx.Err() == nil {
		if held != nil && held.ended() {
			failures++
			if time.Since(held.born) > steadyAfter {
				failures = 0
			}
			held, due = nil, time.Now().Add(moveAfter(failures))
		}

		now, at := c.target()
		if now != target {
			target, failures, due = now, 0, time.Now().Add(moveAfter(0))
		}

		wait := time.Until(due)
		switch {
		case target == at:
			wait = time.Hour
		case target == "":
			c.leaveLeader()
			continue
		case wait <= 0:
			s, err := c.follow(ctx, target)
			held = s
			if err != nil {
				c.log.Info("publishing does not move: the leader cannot be used", "leader", target, "error", err)
				failures++
				due = time.Now().Add(moveAfter(failures))
			}
			continue
		}

		c.awaitHint(ctx, wait)
	}
}

// awaitHint waits until something has changed, or for d.
func (c *Client) awaitHint(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-c.hinted:
	case <-t.C:
	case <-ctx.Done():
	}
}

// target returns the server for the producer's own connection, and the server of the existing one. "" means that the
// producer shares the client's connection. Both are equal if there is nothing to change.
func (c *Client) target() (target, at string) {
	leader := c.servers.listedLeader()
	using := c.producer.inUse()

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.leaderSession != nil {
		at = c.leaderSession.server
		if leaf := c.source.Leaf(); c.sess != nil && c.sess.leaf.Equal(leaf) && !c.leaderSession.leaf.Equal(leaf) {
			at += " with the old certificate" // so it is not the target
		}
	}

	switch {
	case c.opts.StayOnServer:
		return "", at
	case leader == "" || c.sess == nil || !using:
		return at, at
	case leader == c.sess.server || leader == c.same && c.sameAs == c.sess.number:
		return "", at
	}

	return leader, at
}

// follow connects to the leader and moves the producer there. If the leader is the node of the client's own connection
// under another address, it remembers that.
func (c *Client) follow(ctx context.Context, leader string) (*session, error) {
	s, err := c.connectTo(ctx, leader, nil)
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	home := c.sess
	old := c.leaderSession
	same := home != nil && home.welcome.Node == s.welcome.Node
	switch {
	case home == nil || home.welcome.Cluster != s.welcome.Cluster:
		err = errors.New("it is not of the cluster of this connection")
	case same:
		c.same = leader
		c.sameAs = home.number
	case s.welcome.Leader != leader:
		err = fmt.Errorf("it says that the leader is at %q", s.welcome.Leader)
	default:
		c.leaderSession = s
	}
	c.mu.Unlock()

	if err != nil || same {
		s.fail(errMoved)
		return nil, err
	}

	s.publishes = true
	s.start()
	c.chooseSession()
	if old != nil {
		old.fail(errMoved)
	}

	c.wg.Go(func() { c.leaderLost(s, s.waitOr(ctx)) })
	c.log.Info("publishing moved to the leader", "server", s.server, "node", s.welcome.Node)
	c.events.put(&MovedEvent{Server: s.server, Node: s.welcome.Node})
	return s, nil
}

// leaveLeader moves the producer back to the client's own connection.
func (c *Client) leaveLeader() {
	c.mu.Lock()
	s := c.leaderSession
	c.leaderSession = nil
	c.mu.Unlock()
	c.chooseSession()
	if s != nil {
		s.fail(errMoved)
	}
}

// leaderLost takes an ended connection to the leader out of use.
func (c *Client) leaderLost(s *session, err error) {
	c.mu.Lock()
	if c.leaderSession == s {
		c.leaderSession = nil
	}
	c.mu.Unlock()
	c.chooseSession()
	if !errors.Is(err, errMoved) && !errors.Is(err, ErrClosed) {
		c.log.Info("the connection to the leader was lost; publishing is back", "server", s.server, "error", err)
	}
	tick.Wake(c.hinted)
}

// chooseSession gives the producer its session: the one to the leader, else the client's own.
func (c *Client) chooseSession() {
	c.choosing.Lock()
	defer c.choosing.Unlock()
	c.mu.Lock()
	s := c.leaderSession
	if s == nil {
		s = c.sess
	}
	c.mu.Unlock()
	c.producer.switchSession(s)
}

// hint remembers who the leader is.
func (c *Client) hint(leader string) {
	c.servers.setLeader(leader)
	tick.Wake(c.hinted)
}
