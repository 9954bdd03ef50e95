package integration

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// These tests run against three whole nodes, in a bubble.

// testCluster is three nodes, and the connections that a client has dialed to them.
type testCluster struct {
	*brokertest.Cluster
	t      *testing.T
	events chan client.Event // of the client
	heard  []client.Event    // what was taken from events

	mu    sync.Mutex
	pass  *sync.Cond            // of mu: held has changed
	down  map[string]bool       // Guarded by mu. Addresses that cannot be dialed.
	held  map[string]bool       // Guarded by mu. Addresses from which nothing comes for now.
	dials map[string]int        // Guarded by mu.
	conns map[string][]net.Conn // Guarded by mu.
}

func withCluster(t *testing.T, test func(t *testing.T, s *testCluster)) { withClusterAt(t, nil, test) }

// withClusterAt is withCluster with a clock that all nodes have.
func withClusterAt(t *testing.T, wall func() time.Time, test func(t *testing.T, s *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		o := brokertest.Options{Nodes: 3, Memory: true, Change: func(o *node.Options) { o.Replica.WallClock = wall }}
		s := &testCluster{Cluster: brokertest.StartCluster(t, o), t: t,
			events: make(chan client.Event, 10_000),
			down:   map[string]bool{}, held: map[string]bool{}, dials: map[string]int{}, conns: map[string][]net.Conn{}}
		s.pass = sync.NewCond(&s.mu)
		time.Sleep(3 * time.Second) // the leader notes where clients reach each node
		test(t, s)
	})
}

// follower is a node that does not lead.
func (c *testCluster) follower() *brokertest.Node {
	for _, id := range slices.Sorted(maps.Keys(c.Nodes)) {
		if c.Nodes[id] != c.Leader() {
			return c.Nodes[id]
		}
	}
	return nil
}

// heldConn is a connection whose reads can be blocked.
type heldConn struct {
	net.Conn
	s       *testCluster
	address string
}

func (c *heldConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	for c.s.held[c.address] {
		c.s.pass.Wait()
	}
	return n, err
}

// hold blocks or unblocks data from an address.
func (c *testCluster) hold(address string, held bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held[address] = held
	c.pass.Broadcast()
}

// cut ends the connections to an address.
func (c *testCluster) cut(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns[address] {
		conn.Close()
	}
	c.conns[address] = nil
}

func (c *testCluster) dialed(address string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dials[address]
}

func (c *testCluster) dialContext(ctx context.Context, network, address string) (net.Conn, error) {
	c.mu.Lock()
	c.dials[address]++
	down := c.down[address]
	c.mu.Unlock()

	if down {
		return nil, errors.New("the test lets nobody there")
	}

	conn, err := c.Clients.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.conns[address] = append(c.conns[address], conn)
	return &heldConn{conn, c, address}, nil
}

// dial connects a client that begins with one node.
func (c *testCluster) dial(first *brokertest.Node, change ...func(*client.Options)) *client.Client {
	c.t.Helper()
	cert := first.PKI.Client("orders")
	o := client.Options{Servers: []string{first.Addr}, ServerName: "localhost", Dialer: c.dialContext,
		CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: first.PKI.RootsPEM(), DisableDiscovery: true,
		OnEvent: func(e client.Event) { c.events <- e }}
	for _, id := range slices.Sorted(maps.Keys(c.Nodes)) {
		if n := c.Nodes[id]; n != first {
			o.Servers = append(o.Servers, n.Addr)
		}
	}

	for _, f := range change {
		f(&o)
	}
	return dialNode(c.t, o)
}

// moved waits until publishing has moved to a node.
func (c *testCluster) moved(to string) {
	c.t.Helper()
	for {
		select {
		case e := <-c.events:
			c.heard = append(c.heard, e)
			if m, ok := e.(*client.MovedEvent); ok {
				if m.Server != to {
					c.t.Errorf("publishing moved to %s, the leader is at %s", m.Server, to)
				}
				return
			}
		case <-time.After(2 * time.Minute): // attempts are at most a minute apart
			c.t.Fatal("publishing did not move to the leader within two minutes")
		}
	}
}

// moves counts the move events so far.
func (c *testCluster) moves() (n int) {
	for len(c.events) > 0 {
		e := <-c.events
		c.heard = append(c.heard, e)
		if _, ok := e.(*client.MovedEvent); ok {
			n++
		}
	}
	return n
}

// stayed checks that the client still uses its first connection.
func (c *testCluster) stayed(cl *client.Client) {
	c.t.Helper()
	if _, err := cl.WhoAmI(c.t.Context()); err != nil { // its answer comes after all others
		c.t.Error(err)
	}
	c.moves()
	for _, e := range c.heard {
		if lost, ok := e.(*client.DisconnectedEvent); ok {
			c.t.Errorf("the client's own connection was lost: %v", lost)
		}
	}
}

// publish publishes records [from, to), one every 10 ms, and checks that each is acknowledged at its own offset.
func (c *testCluster) publish(cl *client.Client, from, to int) {
	c.t.Helper()
	var futures []*client.Future
	for i := from; i < to; i++ {
		futures = append(futures, cl.PublishAsync(c.t.Context(), "orders", client.Record{Body: body(i)}))
		time.Sleep(10 * time.Millisecond)
	}
	for i, f := range futures {
		if ack, err := f.Wait(c.t.Context()); err != nil || ack.Offset != int64(from+i) {
			c.t.Fatalf("record %d: %+v, %v", from+i, ack, err)
		}
	}
}

// holds checks that exactly records 0 to n-1 are stored, in order.
func (c *testCluster) holds(cl *client.Client, n int) {
	c.t.Helper()
	sub := subscribe(c.t, cl, client.SubscribeOptions{From: client.Earliest(), StopAtEnd: true})
	i := 0
	for m, err := range sub.Messages(c.t.Context()) {
		if err != nil || m.Offset != int64(i) || string(m.Body) != string(body(i)) {
			c.t.Fatalf("offset %d where record %d should be: %v", m.Offset, i, err)
		}
		i++
	}

	if i != n {
		c.t.Errorf("%d records, want %d", i, n)
	}
}

// TestMoveToLeader: a client that publishes through a follower moves publishing to the leader, and follows each leader
// change once, even to its own node. Its first connection stays. Nothing is lost, duplicated or out of order.
func TestMoveToLeader(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *testCluster) {
		home := s.follower()
		c := s.dial(home)
		s.publish(c, 0, 1)
		s.moved(s.Leader().Addr)
		const records, turns = 700, 5 // publishing continues after the last turn
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.publish(c, 1, records)
		}()

		elsewhere := 0
		for range turns {
			time.Sleep(time.Second)
			s.Leader().Replica.TransferLeadership(t.Context())
			if s.Leader() != home {
				elsewhere++
			}
		}

		<-done
		if moves := s.moves(); moves != elsewhere {
			t.Errorf("publishing moved %d times, another node than the client's led %d times", moves, elsewhere)
		}

		s.stayed(c)
		s.holds(c, records)
	})
}

// TestMoveUnreachable: a client stays on the follower when it cannot reach the leader, tries again at longer and longer
// intervals, and moves once it can. One that does not publish, and one that is told to stay, do not try.
func TestMoveUnreachable(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		leader := s.Leader().Addr
		s.down[leader] = true
		c := s.dial(s.follower())
		stays := s.dial(s.follower(), func(o *client.Options) { o.StayOnServer = true })
		if _, err := stays.Publish(t.Context(), "others", client.Record{}); err != nil {
			t.Fatal(err)
		}

		time.Sleep(10 * time.Second)
		if got := s.dialed(leader); got != 0 {
			t.Errorf("%d attempts at the leader", got)
		}

		s.publish(c, 0, 10)
		time.Sleep(time.Minute)
		s.publish(c, 10, 20)
		if got := s.dialed(leader); got < 4 || got > 12 {
			t.Errorf("%d attempts at a leader that cannot be reached within a minute", got)
		}

		s.mu.Lock()
		s.down[leader] = false
		s.mu.Unlock()

		s.moved(leader)
		s.publish(c, 20, 30)
		s.holds(c, 30)
	})
}

// TestMoveCut: connections to the leader end again and again. Publishing goes on through the client's own node; it
// comes back to the leader at a bounded rate, and nothing is lost, duplicated or out of order.
func TestMoveCut(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *testCluster) {
		leader := s.Leader().Addr
		c := s.dial(s.follower())
		s.publish(c, 0, 1)
		s.moved(leader)
		const records = 400
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.publish(c, 1, records)
		}()

		for range 40 {
			time.Sleep(100 * time.Millisecond)
			s.cut(leader)
		}

		<-done
		if got := s.dialed(leader); got < 3 || got > 8 {
			t.Errorf("%d connections to the leader in 4 s", got)
		}
		s.holds(c, records)
	})
}

// TestMoveUnanswered: a batch that is unanswered when publishing moves is sent again to the leader, which has it
// already. The answers that come late over the old connection are harmless.
func TestMoveUnanswered(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		home := s.follower()
		c := s.dial(home)
		s.publish(c, 0, 1)
		s.hold(home.Addr, true)
		s.publish(c, 1, 20) // acknowledged by the leader only
		s.moved(s.Leader().Addr)
		s.hold(home.Addr, false)
		s.publish(c, 20, 40)
		s.stayed(c)
		s.holds(c, 40)
	})
}

// TestManyTopicsThroughFailover: a follower forwards the frames while the leader stops and the connection breaks.
func TestManyTopicsThroughFailover(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		follower := s.follower()
		c := s.dial(follower, func(o *client.Options) { o.StayOnServer, o.WindowBytes = true, 4<<10 })
		publishRounds(t, c, 50, 30, func(round int) {
			switch round {
			case 10:
				s.Kill(s.IDs[slices.IndexFunc(s.IDs, func(id string) bool { return s.Nodes[id] == s.Leader() })])
			case 20:
				s.mu.Lock()
				defer s.mu.Unlock()
				s.conns[follower.Addr][0].Close()
			}
		})
	})
}
