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
	drainTimeout = time.Second // how long a move waits for answers before it sends the batches again
)

var errMoved = errors.New("publishing has moved to another connection")

// moveAfter is the pause before the next move after a number of failures in a row.
func moveAfter(failures int) time.Duration {
	d := min(moveDelay<<min(failures, 10), moveDelayMax/2)
	return d + rand.N(d)
}

// leaderLoop moves the producer to the leader and back until ctx ends. In each round it compares the server that the
// producer should use with the one that it uses, and takes one step.
func (c *Client) leaderLoop(ctx context.Context) {
	var (
		leaderSession *session  // the latest connection to a leader
		target        string    // the server to move to; empty for the main session
		failures      int       // failures in a row with this target
		due           time.Time // the earliest time of the next attempt
	)
	for ctx.Err() == nil {
		// A connection that ended soon counts as a failure, so that the client backs off from an unstable leader.
		if leaderSession != nil && leaderSession.ended() {
			failures++
			if time.Since(leaderSession.created) > steadyAfter {
				failures = 0
			}
			leaderSession = nil
			due = time.Now().Add(moveAfter(failures))
		}

		wanted, current := c.target()
		if wanted != target {
			target = wanted
			failures = 0
			due = time.Now().Add(moveAfter(0))
		}

		wait := time.Until(due)
		switch {
		case target == current:
			wait = time.Hour // nothing to do until the loop is woken
		case target == "":
			c.leaveLeader() // the main session exists already, so this move needs no delay
			continue
		case wait <= 0:
			s, err := c.follow(ctx, target)
			leaderSession = s
			if err != nil {
				c.log.Info("could not move publishing to the leader", "leader", target, "error", err)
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
	case <-c.wakeLeaderLoop:
	case <-t.C:
	case <-ctx.Done():
	}
}

// target returns the server to which the producer should have its own connection, and the server to which it has one.
// An empty string stands for the main session. The two are equal if there is nothing to change.
func (c *Client) target() (target, current string) {
	leader := c.servers.listedLeader()
	using := c.producer.inUse()
	isWorker := c.publishesAsWorker()

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.leaderSession != nil {
		current = c.leaderSession.server

		// Once the main session has moved to a new certificate, this connection must follow. The suffix makes it differ from
		// every target, so leaderLoop connects again.
		leaf := c.source.Leaf()
		if c.sess != nil && c.sess.source.Leaf().Equal(leaf) && !c.leaderSession.source.Leaf().Equal(leaf) {
			current += " with the old certificate"
		}
	}

	switch {
	case c.opts.StayOnServer, isWorker:
		return "", current
	case leader == "" || c.sess == nil || !using:
		return current, current
	case leader == c.sess.server || leader == c.leaderAlias && c.aliasSession == c.sess.number:
		return "", current // the main session is at the leader
	}

	return leader, current
}

// follow connects to the leader, moves the producer there, and returns the new session. It returns neither a session
// nor an error if the address turns out to reach the node of the main session.
func (c *Client) follow(ctx context.Context, leader string) (*session, error) {
	s, err := c.connectToAny(ctx, []string{leader}, memberList{}, nil, nil)
	if err != nil {
		return nil, err
	}

	// The leader's address came from an earlier WELCOME or event, and may be out of date. So check this node's WELCOME.
	c.mu.Lock()
	mainSession := c.sess
	old := c.leaderSession
	same := mainSession != nil && mainSession.welcome.Node == s.welcome.Node
	switch {
	case mainSession == nil || mainSession.welcome.Cluster != s.welcome.Cluster:
		err = errors.New("that node is not in the cluster of the main connection")
	case same:
		// Remember the alias, so that leaderLoop does not dial it again.
		c.leaderAlias = leader
		c.aliasSession = mainSession.number
	case s.welcome.Leader != leader:
		err = fmt.Errorf("that node says that the leader is at %q", s.welcome.Leader)
	default:
		c.leaderSession = s
	}
	c.mu.Unlock()

	if err != nil || same {
		s.fail(errMoved) // closes the new connection
		return nil, err
	}

	s.publishOnly = true
	s.start()

	// chooseSession moves the producer. It first waits up to drainTimeout for the answers on the old connection, so that
	// is closed only afterwards.
	c.chooseSession()
	if old != nil {
		old.fail(errMoved)
	}

	c.wg.Go(func() { c.leaderLost(s, s.wait(ctx)) })
	c.log.Info("publishing moved to the leader", "server", s.server, "node", s.welcome.Node)
	c.events.put(&MovedEvent{Server: s.server, Node: s.welcome.Node})
	return s, nil
}

// leaveLeader moves the producer back to the main session.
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
		c.log.Info("lost the connection to the leader; publishing uses the main connection again",
			"server", s.server, "error", err)
	}
	tick.Wake(c.wakeLeaderLoop)
}

// chooseSession gives the producer the session to the leader if there is one, and otherwise the main session.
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

// noteLeader remembers the leader's address, and wakes leaderLoop.
func (c *Client) noteLeader(leader string) {
	c.servers.setLeader(leader)
	tick.Wake(c.wakeLeaderLoop)
}
