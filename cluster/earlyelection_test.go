package cluster_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// faultyNet holds the connections that the nodes of a testCluster have dialed.
type faultyNet struct {
	f *testCluster

	mu   sync.Mutex
	open map[[2]string][]net.Conn // Guarded by mu. From, to.
	down map[[2]string]bool       // Guarded by mu.
	slow map[[2]string]bool       // Guarded by mu. Traffic is blocked without an error.
	pass *sync.Cond               // of mu: something may get through again
}

// slowConn is one of them.
type slowConn struct {
	net.Conn
	l    *faultyNet
	line [2]string
}

func (c *slowConn) Write(b []byte) (int, error) {
	c.l.mu.Lock()
	for c.l.slow[c.line] {
		c.l.pass.Wait()
	}
	c.l.mu.Unlock()
	return c.Conn.Write(b)
}

// inFaultyNet runs a test with three nodes whose connections it can cut.
func inFaultyNet(t *testing.T, test func(t *testing.T, f *testCluster, l *faultyNet)) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		l := &faultyNet{f: f, open: map[[2]string][]net.Conn{}, down: map[[2]string]bool{}, slow: map[[2]string]bool{}}
		l.pass = sync.NewCond(&l.mu)
		for _, id := range f.ids {
			f.start(id, func(p *cluster.PeerOptions) { p.Dial = l.dialer(id) })
		}
		test(t, f, l)
	})
}

func (n *faultyNet) dialer(from string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		to, _, _ := strings.Cut(address, ":")
		line := [2]string{from, to}

		n.mu.Lock()
		defer n.mu.Unlock()

		if n.down[line] {
			return nil, errors.New("the test has cut this line")
		}

		c, err := n.f.network.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}

		n.open[line] = append(n.open[line], c)
		return &slowConn{c, n, line}, nil
	}
}

// cut closes the connections that one node has dialed to another. If down is set, new dials fail.
func (n *faultyNet) cut(from, to string, down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	line := [2]string{from, to}
	for _, c := range n.open[line] {
		c.Close()
	}
	n.open[line], n.down[line] = nil, down
}

// hold lets nothing through from one node to another for a while.
func (n *faultyNet) hold(from, to string, d time.Duration) {
	set := func(slow bool) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.slow[[2]string{from, to}] = slow
		n.pass.Broadcast()
	}
	set(true)
	time.Sleep(d)
	set(false)
}

// followers of a leader.
func (c *testCluster) followers(leader *member) (list []*member) {
	for _, id := range c.running() {
		if c.nodes[id] != leader {
			list = append(list, c.nodes[id])
		}
	}
	return list
}

// checkTimeouts checks that every node has its configured timeouts.
func (c *testCluster) checkTimeouts() {
	c.t.Helper()
	for id, m := range c.nodes {
		if config := m.Replica.Raft().ReloadableConfig(); config.HeartbeatTimeout != time.Second ||
			config.ElectionTimeout != time.Second {
			c.t.Errorf("%s: timeouts of %v and %v, want a second", id, config.HeartbeatTimeout, config.ElectionTimeout)
		}
	}
}

// TestHintLeaderGone: if the leader's links close, another node is elected before the election timeout, at the first
// attempt and in the next term. The timeouts are then restored.
func TestHintLeaderGone(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		n := f.ready(f.ids...)
		p := createTopic(t, n.Replica, "orders")
		for at := 0; at < 60; at += 20 {
			n.fill(t, p, at, at+20)
			f.settle()
			old, term, start := n, n.Replica.Raft().CurrentTerm(), time.Now()
			n.Replica.Links().Suspend(errors.New("the test killed it"))
			n = f.ready(string(f.followers(old)[0].id), string(f.followers(old)[1].id))
			if took := time.Since(start); took > 950*time.Millisecond {
				t.Errorf("%v without a leader", took)
			}
			if now := n.Replica.Raft().CurrentTerm(); now != term+1 {
				t.Errorf("it took from term %d to %d", term, now)
			}

			f.stop(string(old.id))
			f.start(string(old.id))
			f.ready(f.ids...)
			time.Sleep(3 * time.Second)
			f.checkTimeouts()
		}
	})
}

// TestHintLivingLeader: a live leader keeps its term if its links to one follower break briefly, repeatedly or
// permanently. That follower asks for votes at a bounded rate and gets none. Its timeouts are then restored.
func TestHintLivingLeader(t *testing.T) {
	suite.Need(t, suite.Full)
	inFaultyNet(t, func(t *testing.T, f *testCluster, l *faultyNet) {
		n := f.ready(f.ids...)
		f.settle()
		term, cut := n.Replica.Raft().CurrentTerm(), f.followers(n)[0]
		same := func(after string) {
			t.Helper()
			if now := n.Replica.Raft().CurrentTerm(); !n.leads() || now != term {
				t.Fatalf("%s: leads %v, in term %d; it led in term %d", after, n.leads(), now, term)
			}
		}

		for range 100 {
			l.cut(string(n.id), string(cut.id), false)
			time.Sleep(300 * time.Millisecond)
		}

		same("cut and dialed again")
		time.Sleep(10 * time.Second)
		l.cut(string(n.id), string(cut.id), false)
		time.Sleep(300 * time.Millisecond)
		l.hold(string(n.id), string(cut.id), 700*time.Millisecond)
		same("dialed again, and slow")
		if asked := cut.Replica.Hints(); asked != 0 {
			t.Errorf("%s asked %d times to be elected, and the leader was there", cut.id, asked)
		}

		for range 40 { // a minute
			l.cut(string(n.id), string(cut.id), true)
			time.Sleep(900 * time.Millisecond)
			l.cut(string(n.id), string(cut.id), false)
			time.Sleep(600 * time.Millisecond)
		}

		same("down again and again")
		if asked := cut.Replica.Hints(); asked < 1 || asked > 7 {
			t.Errorf("%s asked %d times to be elected within a minute, want once in 10 s", cut.id, asked)
		}

		l.cut(string(n.id), string(cut.id), true)
		time.Sleep(30 * time.Second)
		same("down for good")
		l.cut(string(n.id), string(cut.id), false)
		f.settle()
		same("up again")
		time.Sleep(3 * time.Second)
		f.checkTimeouts()
	})
}

// TestHintTurns: of two followers the one with less of the log asks first, with the same log the one with the lower id,
// so that the last to ask is elected at once.
func TestHintTurns(t *testing.T) {
	suite.Need(t, suite.Check)
	inFaultyNet(t, func(t *testing.T, f *testCluster, l *faultyNet) {
		n := f.ready(f.ids...)
		p := createTopic(t, n.Replica, "orders")
		f.settle()
		turns := func(first, last *member) {
			t.Helper()
			if a, b := first.Replica.Turn(string(n.id)), last.Replica.Turn(string(n.id)); a != 0 || b != 1 {
				t.Errorf("turn %d of %s, which has %d entries, and %d of %s, which has %d", a, first.id,
					first.Replica.Raft().LastIndex(), b, last.id, last.Replica.Raft().LastIndex())
			}
		}

		low, high := f.followers(n)[0], f.followers(n)[1]
		turns(low, high)
		l.cut(string(n.id), string(high.id), true)
		n.fill(t, p, 0, 20)
		if low.Replica.Raft().LastIndex() <= high.Replica.Raft().LastIndex() {
			t.Fatal("the test has not kept anything from a follower")
		}
		turns(high, low)
	})
}
