package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// forwardNet is a set of nodes that forward to each other: mutual TLS links on a network in memory, real replicas
// behind them.
type forwardNet struct {
	*replicaSet
	pki     *identitytest.PKI
	network memnet.Network
	queues  map[raft.ServerID]*forwarder
}

// forwarder is forwarding on one node.
type forwarder struct {
	*propose.Queue
	source leader.Source
	p      *forwardNet
	id     raft.ServerID
	links  *peer.Links

	mu sync.Mutex
	// Guarded by mu. The AuthVersion of this node.
	auth propose.AuthVersion
	// Guarded by mu. Why it refuses commands; nil = it leads if its replica does.
	refuse error
	// Guarded by mu. Replaces the replica.
	propose func(cmd []byte, done propose.Done, pass func([]byte, propose.Done))
	conns   []net.Conn // Guarded by mu. What it dialed.
}

// inForwardNet runs a test in a bubble.
func inForwardNet(t *testing.T, ids []raft.ServerID, test func(t *testing.T, p *forwardNet)) {
	synctest.Test(t, func(t *testing.T) {
		p := &forwardNet{replicaSet: newReplicaSet(t, ids...), pki: identitytest.New(t),
			queues: map[raft.ServerID]*forwarder{}}
		for _, id := range ids {
			p.setUp(id, 64<<20)
		}
		test(t, p)
	})
}

// setUp starts forwarding on a node.
func (n *forwardNet) setUp(id raft.ServerID, queueBytes int) *forwarder {
	n.t.Helper()
	node := &forwarder{p: n, id: id}
	group := func() *cluster.Replica { return n.nodes[id].Replica }
	pass := func(cmd []byte, done propose.Done) { group().Propose(cmd, done) }
	toGroup := func(cmd []byte, done propose.Done) {
		node.mu.Lock()
		f := node.propose
		node.mu.Unlock()
		if f == nil {
			pass(cmd, done)
			return
		}
		f(cmd, done, pass)
	}

	fresh := func() (propose.AuthVersion, uint64) {
		node.mu.Lock()
		defer node.mu.Unlock()
		return node.auth, group().View().Applied()
	}

	server := forwardServer(toGroup)
	server.CurrentAuth, server.AwaitReady = fresh, func(context.Context) bool { return node.lead() == nil }
	node.links = peer.New(peer.Options{Node: string(id), Identity: n.pki.Source(string(id)), Dial: node.dial,
		Member:   func(*protocol.PeerHello) error { return nil },
		Handlers: map[peer.Key]func(*peer.Conn){propose.ForwardLink: server.Handle}})
	o := queueOptions(&node.source, queueBytes)
	o.Links, o.CurrentAuth, o.Append = node.links, fresh, appendEach(toGroup)
	node.Queue = propose.NewQueue(o)
	l, err := n.network.Listen(address(id))
	if err != nil {
		n.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 2)
	go func() { done <- node.links.Serve(ctx, l) }()
	go func() { node.Run(ctx); done <- nil }()
	n.t.Cleanup(func() {
		cancel()
		if err := errors.Join(node.links.Shutdown(context.Background()), <-done, <-done); err != nil {
			n.t.Error(err)
		}
	})

	n.queues[id] = node
	return node
}

func address(id raft.ServerID) string { return "forwarder-" + string(id) }

// dial notes what it dialed, so that the test can cut it.
func (f *forwarder) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := f.p.network.DialContext(ctx, network, address)
	if err == nil {
		f.mu.Lock()
		f.conns = append(f.conns, c)
		f.mu.Unlock()
	}
	return c, err
}

// cut ends every link that the node has dialed.
func (f *forwarder) cut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.conns {
		c.Close()
	}
	f.conns = nil
}

func (f *forwarder) lead() error {
	f.mu.Lock()
	refuse := f.refuse
	f.mu.Unlock()
	if refuse == nil && f.p.nodes[f.id].Replica.Raft().State() != raft.Leader {
		return propose.ErrNotLeader
	}
	return refuse
}

// set changes a node under its lock.
func (f *forwarder) set(change func(n *forwarder)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f)
}

// follow tells a node that another leads.
func (f *forwarder) follow(id raft.ServerID) { f.followAt(id, address(id)) }

func (f *forwarder) followAt(id raft.ServerID, address string) {
	f.source.Set(leader.Info{Node: peer.Node{ID: string(id), Address: address}, Self: id == f.id, Ready: id == f.id})
}

func (f *forwarder) loseLeader() { f.source.Set(leader.Info{}) }

// appendEach proposes the commands of a batch one by one.
func appendEach(to func([]byte, propose.Done)) func([][]byte) func() []propose.Reply {
	return func(cmds [][]byte) func() []propose.Reply {
		list := make([]propose.Reply, len(cmds))
		var answers sync.WaitGroup
		for i, cmd := range cmds {
			answers.Add(1)
			to(cmd, func(r apply.Result, index uint64, err error) {
				list[i] = propose.Reply{Result: r, Index: index, Err: err}
				answers.Done()
			})
		}
		return func() []propose.Reply { answers.Wait(); return list }
	}
}

// forwardServer refuses nothing.
func forwardServer(to func([]byte, propose.Done)) *propose.ForwardServer {
	o := queueOptions(nil, 0)
	return &propose.ForwardServer{MayForward: func(string, []byte) bool { return true },
		Propose: to, AwaitReady: func(context.Context) bool { return true },
		CurrentAuth: o.CurrentAuth, CheckSpace: func() error { return nil }, Logger: o.Logger, Metrics: o.Metrics}
}

// pair is the leader, and a follower that follows it.
func (n *forwardNet) pair() (leader, follower *forwarder) {
	leader, follower = n.queues[n.leader().id], n.queues[n.followers()[0].id]
	leader.follow(leader.id)
	follower.follow(leader.id)
	return leader, follower
}

// reply is an answer.
type reply struct {
	n      int // which command
	result apply.Result
	index  uint64
	err    error
}

// replies collects answers in their order.
type replies struct {
	mu   sync.Mutex
	list []reply // Guarded by mu.
}

func (r *replies) done(n int) propose.Done {
	return func(result apply.Result, index uint64, err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.list = append(r.list, reply{n, result, index, err})
	}
}

func (r *replies) all() []reply {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.list)
}

// submit submits record f of a producer.
func (f *forwarder) submit(r *replies, part topic.PartitionID, number int) {
	f.Submit(propose.AuthVersion{}, publish(part, 1, uint64(number), smallBody(number)), r.done(number))
}

// ask submits a command and waits for its answer.
func (f *forwarder) ask(auth propose.AuthVersion, cmd []byte) reply {
	answered := make(chan reply, 1)
	f.Submit(auth, cmd, func(r apply.Result, index uint64, err error) { answered <- reply{0, r, index, err} })
	return <-answered
}

// wantInOrder checks that the given number of commands were answered, each once, in order, all applied.
func (r *replies) wantInOrder(t *testing.T, count int) {
	t.Helper()
	list := r.all()
	if len(list) != count {
		t.Fatalf("%d answers, want %d", len(list), count)
	}
	for i, a := range list {
		if a.n != i || a.err != nil || a.result.Status != apply.StatusOK || a.result.Offset != topic.Offset(i) ||
			a.index == 0 {
			t.Fatalf("answer %d: %+v: %v", i, a, a.err)
		}
	}
}

// resultText describes the result of a command: "ok", or outcome and reason.
func resultText(err error) string {
	o, ok := errors.AsType[*propose.OutcomeError](err)
	switch {
	case err == nil:
		return "ok"
	case !ok:
		return "no outcome: " + err.Error()
	}

	for name, reason := range map[string]error{"not leader": propose.ErrNotLeader, "no leader": propose.ErrNoLeader,
		"link lost": propose.ErrLinkLost, "stale": propose.ErrStaleAuth,
		"overloaded": propose.ErrOverloaded, "shutdown": propose.ErrShutdown, "lost": propose.ErrLeadershipLost,
		"malformed": state.ErrMalformed, "version": state.ErrVersion, "refused": propose.ErrRefused} {
		if errors.Is(err, reason) {
			return o.Outcome.String() + ": " + name
		}
	}

	return o.Outcome.String() + ": " + err.Error()
}

// TestForward: forwarded commands are proposed and answered in order, with the leader's full result. After the answer,
// the follower can read what was applied.
func TestForward(t *testing.T) {
	suite.Need(t, suite.Check)
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		cmd := state.Encode(
			&state.CreateTopic{Name: "orders", Spec: protocol.TopicSpec{Partitions: 4096, MaxAge: time.Hour}, By: "test"})
		created := follower.ask(propose.AuthVersion{}, cmd)
		want, _ := p.nodes[leader.id].Replica.View().Topic("orders")
		if d := cmp.Diff(want, created.result.Topic); created.err != nil || !created.result.Created || d != "" {
			t.Fatalf("%v %+v %s", created.err, created.result.Status, d)
		}
		if err := p.nodes[follower.id].Replica.WaitApplied(t.Context(), created.index); err != nil {
			t.Fatal(err)
		}

		if _, ok := p.nodes[follower.id].Replica.View().Topic("orders"); !ok {
			t.Error("the follower has applied the index and has no topic")
		}

		var r replies
		for i := range 5000 {
			follower.submit(&r, want.Partitions[0], i)
		}

		synctest.Wait()
		for len(r.all()) < 5000 {
			time.Sleep(10 * time.Millisecond)
		}

		r.wantInOrder(t, 5000)
		again := follower.ask(propose.AuthVersion{}, publish(want.Partitions[0], 1, 4999, smallBody(4999)))
		if again.err != nil || again.result.Status != apply.StatusDuplicate || again.result.Offset != 4999 {
			t.Errorf("a repeat: %+v", again)
		}

		no := follower.ask(propose.AuthVersion{}, publish(want.Partitions[0], 1, 9999, smallBody(1)))
		if no.err != nil || no.result.Status != apply.StatusSequence {
			t.Errorf("a gap in the sequence: %+v", no)
		}
		p.same(p.nodes[leader.id], p.nodes[follower.id])
	})
}

// withhold makes a node propose commands but hold back the answers until release. Answers must come from a goroutine of
// the replica, so release delivers them in order.
func (f *forwarder) withhold() (proposed func() int, release func()) {
	var mu sync.Mutex
	var kept []func()
	count, open := 0, false
	f.set(func(f *forwarder) {
		f.propose = func(cmd []byte, done propose.Done, pass func([]byte, propose.Done)) {
			mu.Lock()
			count++
			mu.Unlock()

			pass(cmd, func(r apply.Result, index uint64, err error) {
				mu.Lock()
				defer mu.Unlock()
				if open {
					done(r, index, err)
					return
				}
				kept = append(kept, func() { done(r, index, err) })
			})
		}
	})

	return func() int { mu.Lock(); defer mu.Unlock(); return count }, func() {
		mu.Lock()
		defer mu.Unlock()
		open = true
		for _, answer := range kept {
			answer()
		}
		kept = nil
	}
}

// TestForwardCut: if a link is lost, only the commands that were sent are unknown. A repeat reveals their outcome.
func TestForwardCut(t *testing.T) {
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		proposed, release := leader.withhold()
		var r replies
		for i := range 4 { // each is a batch of its own, and more are not sent while four are not answered
			follower.submit(&r, part, i)
			synctest.Wait()
		}

		for i := 4; i < 10; i++ {
			follower.submit(&r, part, i)
		}

		synctest.Wait()
		if n := proposed(); n != 4 || len(r.all()) != 0 {
			t.Fatalf("%d commands are proposed, %d answered; want 4 and 0", n, len(r.all()))
		}

		follower.cut()
		synctest.Wait()
		release()
		time.Sleep(time.Second)
		list := r.all()
		if len(list) != 10 {
			t.Fatalf("%d answers", len(list))
		}

		for i, a := range list {
			want := "unknown: link lost"
			if i >= 4 {
				want = "ok"
			}
			if a.n != i || resultText(a.err) != want {
				t.Errorf("answer %d: command %d: %s, want %s", i, a.n, resultText(a.err), want)
			}
		}

		for i := range 4 {
			if a := follower.ask(propose.AuthVersion{}, publish(part, 1, uint64(i), smallBody(i))); a.err != nil ||
				a.result.Status != apply.StatusDuplicate || a.result.Offset != topic.Offset(i) {
				t.Errorf("repeat of %d: %+v", i, a)
			}
		}

		p.settle(p.nodes[leader.id])
		p.nodes[leader.id].holds(t, part, 10)
	})
}

// TestForwardSilentLeader: if the leader accepts a command and does not answer for 10 s, the outcome is unknown.
func TestForwardSilentLeader(t *testing.T) {
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		synctest.Wait()
		_, release := leader.withhold()
		start := time.Now()
		if a := follower.ask(propose.AuthVersion{},
			publish(part, 1, 0, smallBody(0))); resultText(a.err) != "unknown: link lost" ||
			time.Since(start) != 10*time.Second {
			t.Errorf("%s after %v", resultText(a.err), time.Since(start))
		}
		release()
	})
}

// TestForwardNoLeader: without a leader a command waits 10 s, and is then rejected; one that appears in time gets it.
func TestForwardNoLeader(t *testing.T) {
	suite.Need(t, suite.Full)
	tests := map[string]struct {
		before, after func(p *forwardNet, leader, follower *forwarder) // at once, and after 9 s
		want          string
	}{
		"nobody leads": {func(_ *forwardNet, _, f *forwarder) { f.loseLeader() }, nil,
			"rejected: no leader"},
		"it cannot be reached": {
			func(_ *forwardNet, l, f *forwarder) { f.followAt(l.id, "nowhere") }, nil,
			"rejected: no leader"},
		"its links are suspended": {func(_ *forwardNet, l, f *forwarder) { l.links.Suspend(errors.New("test")); f.cut() },
			nil, "rejected: no leader"},
		"it says that it does not lead": {
			func(_ *forwardNet, l, f *forwarder) { l.set(func(l *forwarder) { l.refuse = propose.ErrNotLeader }) }, nil,
			"rejected: no leader"},
		"one is elected": {func(_ *forwardNet, _, f *forwarder) { f.loseLeader() },
			func(_ *forwardNet, l, f *forwarder) { f.follow(l.id) }, "ok"},
		"it comes back": {func(_ *forwardNet, l, f *forwarder) { l.links.Suspend(errors.New("test")); f.cut() },
			func(_ *forwardNet, l, f *forwarder) { l.links.Resume() }, "ok"},
		"it leads again": {
			func(_ *forwardNet, l, f *forwarder) { l.set(func(l *forwarder) { l.refuse = propose.ErrNotLeader }) },
			func(_ *forwardNet, l, f *forwarder) { l.set(func(l *forwarder) { l.refuse = nil }) }, "ok"},
		"another leads": {
			func(_ *forwardNet, l, f *forwarder) { f.followAt(l.id, "nowhere") },
			func(_ *forwardNet, l, f *forwarder) { f.follow(l.id) }, "ok"},
	}

	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			inForwardNet(t, []raft.ServerID{"n1", "n2"}, func(t *testing.T, p *forwardNet) {
				leader, follower := p.pair()
				part := createTopic(t, p.nodes[leader.id].Replica, "orders")
				synctest.Wait()
				test.before(p, leader, follower)
				synctest.Wait()
				start := time.Now()
				var r replies
				for i := range 3 {
					follower.submit(&r, part, i)
				}

				time.Sleep(9 * time.Second)
				if len(r.all()) > 0 {
					t.Fatalf("answered after 9 s: %v", r.all())
				}
				if test.after != nil {
					test.after(p, leader, follower)
				}

				for len(r.all()) < 3 && time.Since(start) < time.Minute {
					time.Sleep(100 * time.Millisecond)
				}

				if took := time.Since(start); took > 10*time.Second+200*time.Millisecond {
					t.Errorf("it took %v", took)
				}

				for i, a := range r.all() {
					if a.n != i || resultText(a.err) != test.want {
						t.Errorf("answer %d: command %d: %s, want %s", i, a.n, resultText(a.err), test.want)
					}
				}

				p.settle(p.nodes[leader.id])
				p.nodes[leader.id].holds(t, part, map[bool]int{true: 3}[test.want == "ok"])
			})
		})
	}
}

// TestForwardStale: a command that was authorized under an older policy or revocation list than the leader's is not
// proposed.
func TestForwardStale(t *testing.T) {
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		leader.set(func(n *forwarder) { n.auth = propose.AuthVersion{Policy: 3, Revocations: 5} })
		for _, test := range []struct {
			auth propose.AuthVersion
			want string
		}{
			{propose.AuthVersion{Policy: 2, Revocations: 5}, "rejected: stale"},
			{propose.AuthVersion{Policy: 3, Revocations: 4}, "rejected: stale"},
			{propose.AuthVersion{}, "rejected: stale"},
			{propose.AuthVersion{Policy: 3, Revocations: 5}, "ok"},
			{propose.AuthVersion{Policy: 4, Revocations: 6}, "ok"},
		} {
			next := p.nodes[leader.id].Replica.View()
			at, _ := next.Partition(part)
			a := follower.ask(test.auth, publish(part, 1, uint64(at.Next), smallBody(int(at.Next))))
			if resultText(a.err) != test.want || a.err != nil && a.index != next.Applied() {
				t.Errorf("judged by %+v: %s, index %d; want %s, %d", test.auth, resultText(a.err), a.index, test.want,
					next.Applied())
			}
		}
		p.settle(p.nodes[leader.id])
		p.nodes[leader.id].holds(t, part, 2)

		// The same applies to a waiting command if this node becomes the leader.
		follower.set(func(n *forwarder) { n.auth = propose.AuthVersion{Policy: 4, Revocations: 6} })
		follower.loseLeader()
		synctest.Wait()
		var r replies
		follower.Submit(propose.AuthVersion{Policy: 3, Revocations: 6}, publish(part, 1, 2, smallBody(2)), r.done(0))
		follower.follow(follower.id)
		synctest.Wait()
		if list := r.all(); len(list) != 1 || resultText(list[0].err) != "rejected: stale" || list[0].index == 0 {
			t.Errorf("%+v", list)
		}
	})
}

// TestForwardBadCommands: a command that no machine could apply is rejected, by itself.
func TestForwardBadCommands(t *testing.T) {
	logtest.Expect(t, "no node could apply it")
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		good := func(i int) []byte { return publish(part, 1, uint64(i), smallBody(i)) }
		follower.loseLeader() // so that all are one batch
		var r replies
		for i, cmd := range [][]byte{good(0), {}, {1}, good(1)[:20], append(good(1), 0), {1, 200, 0x90}, {9, 2},
			good(1), make([]byte, protocol.ForwardCommandBytesMax+1)} {
			follower.Submit(propose.AuthVersion{}, cmd, r.done(i))
		}

		follower.follow(leader.id)
		time.Sleep(time.Second)
		got := map[int]string{}
		for _, a := range r.all() {
			got[a.n] = resultText(a.err)
		}

		malformed, version := "rejected: malformed", "rejected: version"
		want := map[int]string{0: "ok", 1: malformed, 2: malformed, 3: malformed, 4: malformed, 5: version, 6: version,
			7: "ok", 8: "rejected: refused"}
		if d := cmp.Diff(want, got); d != "" {
			t.Error(d)
		}

		p.settle(p.nodes[leader.id])
		p.nodes[leader.id].holds(t, part, 2)
	})
}

// TestForwardPressure: a slow leader stops reading, the follower's queue fills, and Submit waits; nothing is lost or
// reordered, and neither side holds more than its bounds.
func TestForwardPressure(t *testing.T) {
	suite.Need(t, suite.Full)
	const queueBytes, size, count = 24 << 20, 900 << 10, 40
	inForwardNet(t, []raft.ServerID{"n1"}, func(t *testing.T, p *forwardNet) {
		leader := p.queues[p.leader().id]
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		proposed, release := leader.withhold()
		slow := p.setUp("n2", queueBytes) // a node that only forwards
		slow.follow(leader.id)
		var r replies
		submitted := make(chan int, count)
		body := []byte(strings.Repeat("x", size))

		go func() {
			for i := range count {
				slow.Submit(propose.AuthVersion{}, publish(part, 1, uint64(i), body), r.done(i))
				submitted <- i
			}
		}()

		time.Sleep(5 * time.Second)
		if n := len(submitted); n < queueBytes/size/2 || n > queueBytes/size {
			t.Errorf("%d commands of %d bytes were taken, the queue has %d bytes", n, size, queueBytes)
		}
		if n := proposed(); n < 4 || n > (4<<20)/size+1 {
			t.Errorf("the leader took %d commands of %d bytes without an answer", n, size)
		}

		release()
		for len(r.all()) < count {
			time.Sleep(10 * time.Millisecond)
		}
		r.wantInOrder(t, count)
	})
}

// TestForwardGarbage: any message other than FORWARD ends the link, and is not proposed.
func TestForwardGarbage(t *testing.T) {
	suite.Need(t, suite.Check)
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		proposed, release := leader.withhold()
		release()
		good := protocol.AppendFrame(nil, &protocol.Forward{Commands: [][]byte{publish(part, 1, 0, smallBody(0))}}, 0)

		for name, bytes := range map[string][]byte{
			"noise":                  []byte("GET / HTTP/1.1\r\n\r\n"),
			"a length that lies":     {0xff, 0xff, 0xff, 0xff},
			"an empty frame":         {0, 0, 0, 0},
			"another kind":           protocol.AppendFrame(nil, &protocol.OK{}, 0),
			"an answer":              protocol.AppendFrame(nil, &protocol.Forwarded{}, 0),
			"no commands":            protocol.AppendFrame(nil, &protocol.Forward{}, 0),
			"a request ID":           protocol.AppendFrame(nil, &protocol.Forward{Commands: [][]byte{{1}}}, 2),
			"half a frame, then not": good[:len(good)-1],
		} {
			c, err := follower.links.Dial(t.Context(), string(leader.id), address(leader.id), propose.ForwardLink)
			if err != nil {
				t.Fatal(err)
			}

			c.Write(bytes)
			c.SetReadDeadline(time.Now().Add(11 * time.Second))
			if n, err := c.Read(make([]byte, 1)); n > 0 || errors.Is(err, context.DeadlineExceeded) || err == nil {
				t.Errorf("%s: %d bytes, %v", name, n, err)
			}
			if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
				t.Errorf("%s: the link is open", name)
			}
			c.Close()
		}

		if n := proposed(); n != 0 {
			t.Errorf("%d commands were proposed", n)
		}
	})
}

// fake makes n1 a node that takes one FORWARD and answers it with bytes, and n2 one that forwards.
func fake(t *testing.T, bytes []byte) (_ *forwarder, end func()) {
	t.Helper()
	p := &forwardNet{replicaSet: &replicaSet{t: t}, pki: identitytest.New(t),
		queues: map[raft.ServerID]*forwarder{}}
	links := peer.New(peer.Options{Node: "n1", Identity: p.pki.Source("n1"),
		Member: func(*protocol.PeerHello) error { return nil },
		Handlers: map[peer.Key]func(*peer.Conn){propose.ForwardLink: func(c *peer.Conn) {
			if _, err := protocol.NewFrameReader(c, 1<<20).Next(); err == nil && bytes != nil {
				c.Write(bytes)
				c.Read(make([]byte, 1)) // the other side must end it
			}
		}}})

	l, err := p.network.Listen(address("n1"))
	if err != nil {
		t.Fatal(err)
	}

	served := make(chan error, 1)
	go func() { served <- links.Serve(context.Background(), l) }()
	f := p.setUp("n2", 64<<20)
	return f, func() {
		f.loseLeader()
		if err := errors.Join(links.Shutdown(context.Background()), <-served); err != nil {
			t.Error(err)
		}
	}
}

// TestForwardAnswers: an invalid answer ends the link, and unanswered commands are unknown. A command that a former
// leader refused goes to the next leader only if no later command was answered, so answers keep their order.
func TestForwardAnswers(t *testing.T) {
	suite.Need(t, suite.Check)
	ok := protocol.ForwardResult{Index: 7, Result: state.AppendResult(nil, &apply.Result{})}
	no := protocol.ForwardResult{Outcome: protocol.OutcomeRejected, Code: protocol.CodeNotLeader}
	stops := protocol.ForwardResult{Outcome: protocol.OutcomeRejected, Code: protocol.CodeShutdown}
	frame := func(answers ...protocol.ForwardResult) []byte {
		return protocol.AppendFrame(nil, &protocol.Forwarded{Answers: answers}, 0)
	}
	lost := []string{"unknown: link lost", "unknown: link lost"}

	for name, test := range map[string]struct {
		bytes []byte
		want  []string
	}{
		"noise":              {[]byte("HTTP/1.1 400 Bad Request\r\n\r\n"), lost},
		"a length that lies": {[]byte{0x7f, 0xff, 0xff, 0xff}, lost},
		"another kind":       {protocol.AppendFrame(nil, &protocol.OK{}, 0), lost},
		"with a request ID": {
			protocol.AppendFrame(nil, &protocol.Forwarded{Answers: []protocol.ForwardResult{ok}}, 2), lost},
		"too many":               {frame(ok, ok, ok), lost},
		"none":                   {frame(), lost},
		"a result cut short":     {frame(protocol.ForwardResult{Result: []byte{1}}), lost},
		"no result":              {frame(protocol.ForwardResult{}), lost},
		"an unknown outcome":     {frame(protocol.ForwardResult{Outcome: 3}), lost},
		"a second that is wrong": {frame(ok, protocol.ForwardResult{Result: []byte{2}}), lost},
		"the end":                {nil, lost},
		"one, then noise": {append(frame(ok), frame(ok, ok)...),
			[]string{"ok", "unknown: link lost"}},
		"one, then silence":     {frame(ok), []string{"ok", "unknown: link lost"}},
		"one after the other":   {append(frame(ok), frame(ok)...), []string{"ok", "ok"}},
		"refused, then applied": {frame(no, ok), []string{"rejected: not leader", "ok"}},
		"refused, then noise": {append(frame(no), frame(ok, ok)...),
			[]string{"rejected: not leader", "unknown: link lost"}},
		"both refused": {frame(no, no), []string{"rejected: no leader", "rejected: no leader"}},
		"both refused by a node that stops": {frame(stops, stops),
			[]string{"rejected: no leader", "rejected: no leader"}},
		"a reason of a later version": {
			frame(protocol.ForwardResult{Outcome: protocol.OutcomeRejected, Code: 9999}, ok),
			[]string{"rejected: refused", "ok"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, end := fake(t, test.bytes)
				var r replies
				for i := range 2 {
					f.Submit(propose.AuthVersion{}, fmt.Append(nil, i), r.done(i))
				}

				f.follow("n1")
				time.Sleep(time.Second)
				f.loseLeader()
				time.Sleep(10 * time.Second)
				var got []string

				for i, a := range r.all() {
					if a.n != i {
						t.Errorf("answer %d is to command %d", i, a.n)
					}
					got = append(got, resultText(a.err))
				}

				if d := cmp.Diff(test.want, got); d != "" {
					t.Error(d)
				}
				end()
			})
		})
	}
}

// TestForwardDialHangs: a node that accepts a connection and stays silent delays nothing once another node leads.
func TestForwardDialHangs(t *testing.T) {
	suite.Need(t, suite.Check)
	inForwardNet(t, []raft.ServerID{"n1", "n2"}, func(t *testing.T, p *forwardNet) {
		leader, follower := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		silent, err := p.network.Listen("silent")
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()

		go func() {
			if c, err := silent.Accept(); err == nil {
				t.Cleanup(func() { c.Close() })
			}
		}()

		follower.followAt(leader.id, "silent")
		var r replies
		follower.submit(&r, part, 0)
		time.Sleep(time.Second)
		follower.follow(leader.id)
		time.Sleep(time.Second)
		r.wantInOrder(t, 1)
	})
}

// TestForwardShutdown: when the node stops, unsent and later commands are rejected.
func TestForwardShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := propose.NewQueue(queueOptions(new(leader.Source), 1000))
		ctx, cancel := context.WithCancel(t.Context())
		go f.Run(ctx)
		var r replies
		submitted := make(chan int, 20)

		go func() {
			for i := range 20 { // the queue has room for some
				f.Submit(propose.AuthVersion{}, make([]byte, 100), r.done(i))
				submitted <- i
			}
		}()

		synctest.Wait()
		if n := len(submitted); n != 6 {
			t.Errorf("%d commands fit", n)
		}

		cancel()
		synctest.Wait()
		list := r.all()
		if len(list) != 20 {
			t.Fatalf("%d answers", len(list))
		}

		for _, a := range list {
			if resultText(a.err) != "rejected: shutdown" {
				t.Errorf("%d: %s", a.n, resultText(a.err))
			}
		}
	})
}

// TestForwardCodes: every outcome is the same at the other end of a link.
func TestForwardCodes(t *testing.T) {
	rejected := func(err error) error { return &propose.OutcomeError{Outcome: propose.Rejected, Err: err} }
	unknown := func(err error) error { return &propose.OutcomeError{Outcome: propose.Unknown, Err: err} }
	for want, errs := range map[string][]error{
		"rejected: not leader": {rejected(propose.ErrNotLeader), cluster.OutcomeOf(raft.ErrNotLeader),
			cluster.OutcomeOf(raft.ErrLeadershipTransferInProgress)},
		"rejected: overloaded": {rejected(propose.ErrOverloaded), rejected(propose.ErrStalled),
			cluster.OutcomeOf(raft.ErrEnqueueTimeout)},
		"rejected: shutdown":  {rejected(propose.ErrShutdown)},
		"rejected: stale":     {rejected(fmt.Errorf("%w: more", propose.ErrStaleAuth))},
		"rejected: malformed": {rejected(state.ErrMalformed)},
		"rejected: version":   {rejected(state.ErrVersion)},
		"unknown: lost": {cluster.OutcomeOf(raft.ErrLeadershipLost), cluster.OutcomeOf(raft.ErrRaftShutdown),
			unknown(propose.ErrStalled), unknown(propose.ErrNotLeader), errors.New("no outcome at all")},
	} {
		for _, err := range errs {
			index, got, bad := cluster.OverALink(nil, 7, err)
			if bad != nil || index != 7 || resultText(got) != want || !strings.Contains(got.Error(), "node n1: ") {
				t.Errorf("%v: %d, %v (%s), %v; want %s", err, index, got, resultText(got), bad, want)
			}
		}
	}
}

// TestForwardLeaderMoves: the previous leader has half a second to answer its commands. Until then the new leader gets
// none, so answers keep their order. Unanswered commands are unknown; unsent ones go to the new leader.
func TestForwardLeaderMoves(t *testing.T) {
	suite.Need(t, suite.Full)
	for after, want := range map[time.Duration]string{400 * time.Millisecond: "ok",
		600 * time.Millisecond: "unknown: link lost"} {
		t.Run(after.String(), func(t *testing.T) {
			inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
				leader, follower := p.pair()
				part := createTopic(t, p.nodes[leader.id].Replica, "orders")
				next := p.followers()[1].id
				_, release := leader.withhold()
				var r replies
				for i := range 4 {
					follower.submit(&r, part, i)
					synctest.Wait()
				}

				for i := 4; i < 10; i++ {
					follower.submit(&r, part, i)
				}

				if err := p.nodes[leader.id].Replica.Raft().LeadershipTransferToServer(next,
					raft.ServerAddress(next)).Error(); err != nil {
					t.Fatal(err)
				}
				if now := p.leader().id; now != next {
					t.Fatalf("%s leads, not %s", now, next)
				}

				follower.follow(next)
				time.Sleep(after)
				synctest.Wait()
				if n := len(r.all()); want == "ok" && n > 0 || want != "ok" && n != 10 {
					t.Errorf("%d answers before the old leader spoke", n)
				}

				release()
				time.Sleep(time.Second)
				for i, a := range r.all() {
					expect := want
					if i >= 4 {
						expect = "ok"
					}
					if a.n != i || resultText(a.err) != expect {
						t.Errorf("answer %d: command %d: %s, want %s", i, a.n, resultText(a.err), expect)
					}
				}

				p.settle(p.nodes[next])
				p.nodes[next].holds(t, part, 10)
			})
		})
	}
}

// TestForwardToItself: a node that becomes the leader proposes its unsent commands. Those that raft refuses go to the
// next leader. Each is applied once, in order.
func TestForwardToItself(t *testing.T) {
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		leader, other := p.pair()
		part := createTopic(t, p.nodes[leader.id].Replica, "orders")
		var r replies
		for i := range 5 {
			leader.submit(&r, part, i)
		}

		leader.loseLeader()
		synctest.Wait()
		for i := 5; i < 10; i++ {
			leader.submit(&r, part, i)
		}

		leader.follow(leader.id)
		synctest.Wait()
		r.wantInOrder(t, 10)
		if err := p.nodes[leader.id].Replica.Raft().LeadershipTransferToServer(raft.ServerID(other.id),
			raft.ServerAddress(other.id)).Error(); err != nil {
			t.Fatal(err)
		}

		p.leader()
		_, release := leader.withhold()
		for i := 10; i < 15; i++ { // it believes that it leads; raft refuses
			leader.submit(&r, part, i)
		}

		synctest.Wait()
		leader.loseLeader()
		for i := 15; i < 20; i++ {
			leader.submit(&r, part, i)
		}

		synctest.Wait()
		release()
		leader.follow(leader.id) // once more
		time.Sleep(time.Second)
		if n := len(r.all()); n != 10 {
			t.Errorf("%d answers", n)
		}

		leader.follow(other.id)
		time.Sleep(time.Second)
		r.wantInOrder(t, 20)
		p.settle(p.nodes[other.id])
		p.nodes[other.id].holds(t, part, 20)
	})
}

// TestProposeIsNotForwarded: what a node has decided as leader never reaches the next leader, although it shares the
// queue with commands that do.
func TestProposeIsNotForwarded(t *testing.T) {
	inForwardNet(t, three, func(t *testing.T, p *forwardNet) {
		next, former := p.pair()
		part := createTopic(t, p.nodes[next.id].Replica, "orders")
		former.source.Set(leader.Info{Self: true}) // elected and not ready: commands wait
		var submitted, proposed replies
		former.submit(&submitted, part, 0)
		former.Propose(publish(part, 2, 0, smallBody(0)), proposed.done(0))
		former.submit(&submitted, part, 1)
		former.follow(next.id)
		time.Sleep(time.Second)
		submitted.wantInOrder(t, 2)
		if list := proposed.all(); len(list) != 1 || resultText(list[0].err) != "rejected: not leader" {
			t.Errorf("%+v", list)
		}
	})
}
