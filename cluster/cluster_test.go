package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var distance = flag.Duration("distance", 0, "the round trip between the nodes of a testCluster")

// testCluster is several complete nodes that form a cluster by themselves, with real mutual TLS, links, raft, raft-wal
// and storage. Only the network is in memory. Use it in a synctest bubble.
type testCluster struct {
	t       *testing.T
	root    string
	prefix  string // of addresses, so that clusters can share a network
	pki     *identitytest.PKI
	network *memnet.Network
	ids     []string
	at      map[string]string // overrides the default addresses
	nodes   map[string]*member
	log     *slog.Logger               // nil = one that looks for false alarms
	guards  map[string]uint64          // of disks; 0 = the least
	queue   int64                      // bytes that storage takes before it has written them; 0 = the default
	failed  func(id string, err error) // called at a fail-stop; nil = the test fails
	wall    map[string]*skewedClock    // clocks that may be wrong
	keys    map[string]*keyring.Ring   // for encryption at rest

	registries map[string]*prometheus.Registry // of nodes, as they started last
}

func newTestCluster(t *testing.T, ids ...string) *testCluster {
	suite.StartsNode(t)
	f := &testCluster{t: t, root: t.TempDir(), pki: identitytest.New(t), network: &memnet.Network{RoundTrip: *distance},
		ids: ids, nodes: map[string]*member{}, registries: map[string]*prometheus.Registry{}}
	t.Cleanup(f.stopAll)
	return f
}

func (c *testCluster) dir(id string) string { return filepath.Join(c.root, id) }

func (c *testCluster) address(id string) string {
	if at := c.at[id]; at != "" {
		return at
	}
	return c.prefix + id + ":7421"
}

// options returns the options of a node. All nodes have the same join list.
func (c *testCluster) options(id string) *cluster.PeerOptions {
	p := &cluster.PeerOptions{Identity: c.pki.Source(id), Software: "test", Client: id + ":7420",
		BootstrapExpect: len(c.ids), Dial: c.network.DialContext}
	if c.network.RoundTrip > 0 {
		p.Dial = c.network.From(id)
	}
	for _, n := range c.ids {
		p.Join = append(p.Join, cluster.Node{ID: n, Address: c.address(n)})
	}
	return p
}

// start runs a node; fail is called at a fail-stop.
func (c *testCluster) start(id string, change ...func(*cluster.PeerOptions)) *member {
	c.t.Helper()
	m, err := c.open(id, change...)
	if err != nil {
		c.t.Fatal(err)
	}
	return m
}

func (c *testCluster) open(id string, change ...func(*cluster.PeerOptions)) (*member, error) {
	fail := func(err error) {
		if c.failed != nil {
			c.failed(id, err)
			return
		}
		c.t.Errorf("%s: fail-stop: %v", id, err)
	}

	logger := cmp.Or(c.log, logtest.Logger(c.t, nil).With("node", id))
	lock, err := datadir.Lock(c.dir(id), id)
	if err != nil {
		return nil, err
	}

	log, err := storage.Open(storage.Options{Dir: filepath.Join(c.dir(id), "storage"), Replicated: true,
		GuardBytes: max(c.guards[id], storage.GuardMin(storage.SegmentBytesDefault)), QueueBytes: c.queue,
		Keys: c.keys[id], OnFatal: fail, Logger: logger})
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}

	p := c.options(id)
	for _, apply := range change {
		apply(p)
	}

	facts := func() cluster.NodeInfo {
		return cluster.NodeInfo{Software: "test", PID: 7, CertUntil: p.Identity.Status().NotAfter}
	}
	if p.Listener, err = c.network.Listen(c.address(id)); err != nil {
		return nil, errors.Join(err, lock.Close(), log.Close())
	}

	var wall func() time.Time
	if w := c.wall[id]; w != nil {
		wall = w.now
	}

	g, err := cluster.Open(context.Background(), cluster.Options{WallClock: wall, Dir: c.dir(id), NodeID: id,
		Lock: lock, Log: log, OnFatal: fail, Peers: p, Logger: logger, NodeInfo: facts, Registerer: c.registry(id)})
	if err != nil {
		return nil, errors.Join(err, log.Close(), lock.Close(), p.Listener.Close())
	}

	m := &member{id: raft.ServerID(id), Replica: g, Log: log, lock: lock}
	m.stop = m.run()
	c.nodes[id] = m
	return m, nil
}

// registry makes a new registry for a node.
func (c *testCluster) registry(id string) prometheus.Registerer {
	if c.registries == nil {
		return nil
	}
	c.registries[id] = prometheus.NewRegistry()
	return c.registries[id]
}

func (c *testCluster) startAll() {
	for _, id := range c.ids {
		c.start(id)
	}
}

func (c *testCluster) stop(id string) {
	c.t.Helper()
	if err := c.nodes[id].stop(); err != nil {
		c.t.Errorf("stop %s: %v", id, err)
	}
	delete(c.nodes, id)
}

// kill disconnects a node and stops it, so it cannot transfer leadership.
func (c *testCluster) kill(id string) {
	c.t.Helper()
	c.nodes[id].Replica.Links().Suspend(errors.New("the test killed it"))
	c.stop(id)
}

// stopAll stops all at once.
func (c *testCluster) stopAll() {
	var stopping sync.WaitGroup
	for id, m := range c.nodes {
		stopping.Go(func() {
			if err := m.stop(); err != nil {
				c.t.Errorf("stop %s: %v", id, err)
			}
		})
	}
	stopping.Wait()
	clear(c.nodes)
}

// ready waits for nodes, and returns the leader.
func (c *testCluster) ready(ids ...string) *member {
	c.t.Helper()
	for _, id := range ids {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
		if err := c.nodes[id].Replica.WaitReady(ctx); err != nil {
			c.t.Fatalf("%s is not ready: %v; %+v", id, err, c.nodes[id].Replica.Status())
		}
		cancel()
	}

	for range 600 {
		for _, id := range ids {
			if m := c.nodes[id]; m.leads() {
				return m
			}
		}
		time.Sleep(100 * time.Millisecond)
	}

	c.t.Fatal("no leader within a minute")
	return nil
}

// startWithRecords starts three nodes with some records.
func (c *testCluster) startWithRecords() (leader *member, p topic.PartitionID) {
	c.startAll()
	leader = c.ready(c.ids...)
	p = createTopic(c.t, leader.Replica, "orders")
	leader.fill(c.t, p, 0, 20)
	c.settle()
	return leader, p
}

// leads says whether a node leads and a majority follows it.
func (m *member) leads() bool {
	return m.Replica.Raft().State() == raft.Leader && m.Replica.Raft().Barrier(0).Error() == nil
}

// settle waits until the leader has registered all nodes and made a ticket key for them, and all nodes have applied its
// log.
func (c *testCluster) settle() {
	c.t.Helper()
	leader := c.ready(c.running()...)
	for range 100 {
		if len(leader.Replica.View().Members()) >= len(c.nodes) && c.hasTicketKey(leader) {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}

	last := leader.Replica.Raft().LastIndex()
	for id, m := range c.nodes {
		for wait := 0; m.Replica.Raft().AppliedIndex() < last; wait++ {
			if wait > 1200 {
				c.t.Fatalf("%s has applied entry %d, the leader has %d", id, m.Replica.Raft().AppliedIndex(), last)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}

	synctest.Wait()
}

// hasTicketKey says whether a node knows of a ticket key that all running nodes can decrypt.
func (c *testCluster) hasTicketKey(m *member) bool {
	keys := m.Replica.View().TicketKeys()
	for id := range c.nodes {
		if len(keys) == 0 {
			return false
		}
		if _, ok := keys[0].Copy(id); !ok && !m.Replica.View().IsStandby(id) {
			return false
		}
	}
	return true
}

func (c *testCluster) running() (list []string) {
	for _, id := range c.ids {
		if c.nodes[id] != nil {
			list = append(list, id)
		}
	}
	return list
}

// same compares the states of all running nodes.
func (c *testCluster) same() {
	c.t.Helper()
	c.settle()
	eventually(c.t, "all nodes are at the same entry", func() bool { // the leader also appends entries by itself
		synctest.Wait()
		applied := map[uint64]bool{}
		for _, id := range c.running() {
			applied[c.nodes[id].Replica.Raft().AppliedIndex()] = true
		}
		return len(applied) == 1
	})

	var first *member
	for _, id := range c.running() {
		m := c.nodes[id]
		if first == nil {
			first = m
		}
		if m.Replica.Digest() != first.Replica.Digest() {
			c.t.Errorf("%s and %s have other states", m.id, first.id)
		}
	}
}

var threeIDs = []string{"n1", "n2", "n3"}

func inTestCluster(t *testing.T, test func(t *testing.T, f *testCluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newTestCluster(t, threeIDs...)) })
}

// TestSeveralBegin: three empty nodes become a cluster, in whatever order they start and however late one of them is;
// not before all are there. It is the same cluster after all of them stopped, each by itself or all at once.
func TestSeveralBegin(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, order := range [][]string{{"n1", "n2", "n3"}, {"n3", "n2", "n1"}, {"n2", "n1", "n3"}} {
		t.Run(strings.Join(order, ""), func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				f.start(order[0])
				f.start(order[1])
				time.Sleep(2 * time.Minute)
				for id, m := range f.nodes {
					if s := m.Replica.Status(); s.Leader != "" || s.Last != 0 || s.Ready {
						t.Fatalf("%s began without the third node: %+v", id, s)
					}
				}
				f.start(order[2])
				n := f.ready(f.ids...)
				cluster1 := n.Replica.View().ClusterID()
				p := createTopic(t, n.Replica, "orders")
				n.fill(t, p, 0, 20)
				f.same()
				checkMembers(t, f)

				f.stopAll()
				for _, id := range order {
					f.start(id)
				}
				n = f.ready(f.ids...)
				n.fill(t, p, 20, 40)
				f.same()
				for id, m := range f.nodes {
					if got := m.Replica.View().ClusterID(); got != cluster1 || got == "" {
						t.Errorf("%s is of cluster %q, was of %q", id, got, cluster1)
					}
					m.holds(t, p, 40)
				}
			})
		})
	}
}

// checkMembers: the state of every node knows all nodes, their disks and addresses.
func checkMembers(t *testing.T, f *testCluster) {
	t.Helper()
	for id, m := range f.nodes {
		list := m.Replica.View().Members()
		if len(list) != len(f.ids) {
			t.Fatalf("%s knows %d nodes", id, len(list))
		}

		for i, member := range list {
			n := f.ids[i]
			if member.Node != n || member.Disk == "" || member.Peer != f.address(n) || member.Client != n+":7420" ||
				member.Software != "test" || member.Removed {
				t.Errorf("%s knows of %s: %+v", id, n, member)
			}
		}

		if leader, _ := m.Replica.Leader(); m.Replica.LeaderClient() != leader+":7420" {
			t.Errorf("%s: %s leads, clients find it at %q", id, leader, m.Replica.LeaderClient())
		}
	}
}

// TestSeveralFollower: a follower answers proposals as rejected, and reads.
func TestSeveralFollower(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		n, p := f.startWithRecords()
		for _, m := range f.nodes {
			if m == n {
				continue
			}

			_, _, err := m.Replica.ProposeAndWait(t.Context(), publish(p, 1, 20, smallBody(20)))
			var outcome *propose.OutcomeError
			if !errors.As(err, &outcome) || outcome.Outcome != propose.Rejected ||
				!errors.Is(err, propose.ErrNotLeader) {
				t.Errorf("%s: %v, want: rejected, it does not lead", m.id, err)
			}
			if err := errors.Join(m.Replica.Rotate(t.Context()), m.Replica.ApplyRetention(t.Context())); err != nil {
				t.Errorf("%s: %v", m.id, err)
			}
			m.holds(t, p, 20)
		}

		n.fill(t, p, 20, 21)
	})
}

// TestSeveralLeaderLost: if the leader goes silent, another node leads within seconds. No acknowledged record is lost,
// and the old leader acknowledges nothing that it could not commit. It returns as a follower.
func TestSeveralLeaderLost(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		n := f.ready(f.ids...)
		p := createTopic(t, n.Replica, "orders")
		at := 0
		for range 3 {
			n.fill(t, p, at, at+20)
			old := string(n.id)
			f.kill(old)
			start := time.Now()
			n = f.ready(f.running()...)
			if took := time.Since(start); took > 15*time.Second {
				t.Errorf("%v without a leader", took)
			}

			n.fill(t, p, at+20, at+40)
			at += 40
			f.start(old)
			f.same()
			n = f.ready(f.ids...)
		}

		for _, m := range f.nodes {
			m.holds(t, p, at)
		}
	})
}

// TestSeveralTransfer: a leader transfers leadership before it stops, so no node waits for a timeout.
func TestSeveralTransfer(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		n, p := f.startWithRecords()
		f.stop(string(n.id))
		led := false

		// less than it takes to detect a lost leader, even one that has closed its links
		for wait := 0; wait < 4 && !led; wait++ {
			for _, m := range f.nodes {
				led = led || m.Replica.Raft().State() == raft.Leader
			}
			time.Sleep(50 * time.Millisecond)
		}

		if !led {
			t.Error("the leader stopped, and nobody leads")
		}
		f.ready(f.running()...).fill(t, p, 20, 40)
	})
}

// TestSeveralStopTogether: a leader that is stopped when all others have gone does not wait for somebody to take over.
func TestSeveralStopTogether(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		n, _ := f.startWithRecords()
		for _, id := range f.running() {
			if id != string(n.id) {
				f.kill(id)
			}
		}

		start := time.Now()
		f.stop(string(n.id))
		if took := time.Since(start); took > time.Second {
			t.Errorf("the last of three nodes took %v to stop", took)
		}
	})
}

// TestNodeWithANewDiskHasNoVote: a node whose disk was replaced, under its old id, gets no link and has no vote: with
// it and one other node there is no majority. With its old disk it is let in again.
//
// Catalogue: R-08.
func TestNodeWithANewDiskHasNoVote(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, lost := range []string{"n1", "n3"} { // n1 would begin a cluster
		t.Run(lost, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				_, p := f.startWithRecords()
				f.stop(lost)
				if err := os.Rename(f.dir(lost), f.dir(lost)+".old"); err != nil {
					t.Fatal(err)
				}
				var warned logBuffer
				f.log = slog.New(slog.NewTextHandler(&warned, &slog.HandlerOptions{Level: slog.LevelWarn}))
				empty := f.start(lost)
				f.log = nil
				f.ready("n2", other2(lost)).fill(t, p, 20, 40)
				f.stop("n2")
				time.Sleep(time.Minute)
				for id, m := range f.nodes {
					if m.leads() {
						t.Errorf("%s leads with the vote of a node that lost its disk", id)
					}
				}
				if s := empty.Replica.Status(); s.Last != 0 || s.Ready || s.Leader != "" {
					t.Errorf("the node without its disk: %+v", s)
				}
				f.start("n2")
				f.ready("n2", other2(lost)).fill(t, p, 40, 60)
				time.Sleep(5 * time.Second) // until the empty node has asked for the members

				f.stop(lost)
				if text := "waxwing cluster replace " + lost; !strings.Contains(warned.String(), text) {
					t.Errorf("the node does not warn: %q; want %q", warned.String(), text)
				}
				if err := errors.Join(os.RemoveAll(f.dir(lost)),
					os.Rename(f.dir(lost)+".old", f.dir(lost))); err != nil {
					t.Fatal(err)
				}
				f.start(lost)
				f.same()
				for _, m := range f.nodes {
					m.holds(t, p, 60)
				}
			})
		})
	}
}

func other2(lost string) string {
	if lost == "n1" {
		return "n3"
	}
	return "n1"
}

func refusedWith(err error) protocol.Code {
	refused, ok := errors.AsType[*peer.RefusedError](err)
	if !ok {
		return 0
	}
	return refused.Code
}

// TestSeveralStrangers: a node of another cluster gets no link, even with the same CA and the ID of a member. Neither
// does a node that is not listed.
func TestSeveralStrangers(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		f.ready(f.ids...)
		f.settle()
		b := &testCluster{t: t, root: t.TempDir(), prefix: "b-", pki: f.pki, network: f.network, ids: threeIDs,
			nodes: map[string]*member{}}
		defer b.stopAll()

		b.startAll()
		b.ready(b.ids...)
		raftLink := peer.Key{Group: peer.GroupName, Purpose: protocol.PeerRaft}
		if _, err := b.nodes["n2"].Replica.Links().Dial(peer.WithoutFallback(t.Context()), "n1", f.address("n1"),
			raftLink); refusedWith(err) != protocol.CodeWrongCluster {
			t.Errorf("a node of another cluster: %v", err)
		}

		stranger := &testCluster{t: t, root: t.TempDir(), prefix: "c-", pki: f.pki, network: f.network,
			ids: []string{"n7", "n8"}, nodes: map[string]*member{}}
		defer stranger.stopAll()

		n7 := stranger.start("n7")
		for id := range f.nodes {
			if _, err := n7.Replica.Links().Dial(t.Context(), id, f.address(id),
				raftLink); refusedWith(err) != protocol.CodeNotMember {
				t.Errorf("a stranger dials %s: %v", id, err)
			}
			if _, err := f.nodes[id].Replica.Links().Dial(t.Context(), "n7", stranger.address("n7"),
				raftLink); refusedWith(err) != protocol.CodeNotMember {
				t.Errorf("%s dials a stranger: %v", id, err)
			}
		}
	})
}

// TestSeveralOtherList: nodes whose join lists differ begin no cluster.
func TestSeveralOtherList(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.start("n1")
		f.start("n2")
		f.start("n3", func(p *cluster.PeerOptions) {
			p.Join = append(p.Join, cluster.Node{ID: "n4", Address: f.address("n4")})
			p.BootstrapExpect = 4
		})

		time.Sleep(time.Minute)
		for id, m := range f.nodes {
			if s := m.Replica.Status(); s.Last != 0 || s.Leader != "" {
				t.Errorf("%s began: %+v", id, s)
			}
		}

		f.stop("n3")
		f.start("n3")
		f.ready(f.ids...)
	})
}

// TestLeaderWithAStalledDiskDropsItsLinks: a leader whose disk does not answer has no links any more, and gets no new
// ones: its followers notice that it is gone, and it can acknowledge nothing. When the disk answers again all continue.
//
// Catalogue: D-02.
func TestLeaderWithAStalledDiskDropsItsLinks(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		old, p := f.startWithRecords()
		release := old.Replica.Hang()
		time.Sleep(8500 * time.Millisecond) // 5 s, the next check, and half a second without followers
		if old.Replica.Raft().State() == raft.Leader {
			t.Error("it leads, though its disk hangs")
		}

		for id, m := range f.nodes {
			if m == old {
				continue
			}
			if _, err := m.Replica.Links().Dial(t.Context(), string(old.id), f.address(string(old.id)),
				peer.Key{Group: peer.GroupName, Purpose: protocol.PeerRaft}); refusedWith(
				err) != protocol.CodeOverloaded {
				t.Errorf("%s dials the node whose disk hangs: %v", id, err)
			}
		}

		release()
		f.ready(f.ids...).fill(t, p, 20, 40)
		f.same()
		old.holds(t, p, 40)
	})
}

// TestSeveralOptions: invalid options for a cluster node are refused before anything starts.
func TestSeveralOptions(t *testing.T) {
	pki := identitytest.New(t)
	good := func() *cluster.PeerOptions {
		return &cluster.PeerOptions{Identity: pki.Source("n1"), BootstrapExpect: 2,
			Join: []cluster.Node{{ID: "n1", Address: "h1:1"}, {ID: "n2", Address: "h2:1"}}}
	}

	for want, change := range map[string]func(*cluster.PeerOptions){
		"no identity":        func(p *cluster.PeerOptions) { p.Identity = nil },
		"node n2 twice":      func(p *cluster.PeerOptions) { p.Join = append(p.Join, p.Join[1]) },
		"does not name this": func(p *cluster.PeerOptions) { p.Join = p.Join[1:] },
		"without id":         func(p *cluster.PeerOptions) { p.Join[1].Address = "" },
		"join names 2 nodes": func(p *cluster.PeerOptions) { p.BootstrapExpect = 3 },
		"must be at most 9":  func(p *cluster.PeerOptions) { p.Join, p.BootstrapExpect = many(10), 10 },
	} {
		dir := t.TempDir()
		p := good()
		change(p)
		if err := openWith(t, dir, p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func many(n int) (list []cluster.Node) {
	for i := range n {
		list = append(list, cluster.Node{ID: fmt.Sprintf("n%d", i+1), Address: "h:1"})
	}
	return list
}

// openWith opens a replica and stops it.
func openWith(t *testing.T, dir string, p *cluster.PeerOptions) error {
	t.Helper()
	suite.StartsNode(t)
	log, err := storage.Open(storage.Options{Dir: filepath.Join(dir, "storage")})
	if err != nil {
		t.Fatal(err)
	}

	g, err := cluster.Open(t.Context(), cluster.Options{Dir: dir, NodeID: "n1", Log: log,
		StallReject: clustertest.Patience, StallEnd: clustertest.Patience, Peers: p})
	if err != nil {
		return errors.Join(err, log.Close())
	}

	m := &member{Replica: g, Log: log}
	m.stop = m.run()
	if p == nil {
		err = g.WaitReady(t.Context())
	}
	return errors.Join(err, m.stop())
}

// TestSeveralFolderAlone: the folder of a cluster node cannot be opened as a single node, which would wait forever, or
// worse.
func TestSeveralFolderAlone(t *testing.T) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		f.ready(f.ids...)
		f.stopAll()
		err := openWith(t, f.dir("n1"), nil)
		if err == nil || !strings.Contains(err.Error(), "with the nodes n1, n2, n3") {
			t.Errorf("%v", err)
		}
	})
}

// A node can be stopped before its goroutines have begun to run.
func TestShutdownBeforeRunClosesThePeerPort(t *testing.T) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		lock := must(datadir.Lock(f.dir("n1"), "n1"))
		defer lock.Close()
		fail := func(err error) { t.Error(err) }
		logger := logtest.Logger(t, nil)
		log := must(storage.Open(storage.Options{Dir: filepath.Join(f.dir("n1"), "storage"), Replicated: true,
			GuardBytes: storage.GuardMin(storage.SegmentBytesDefault), OnFatal: fail, Logger: logger}))
		defer log.Close()

		peers := f.options("n1")
		peers.Listener = must(f.network.Listen(f.address("n1")))
		replica := must(cluster.Open(t.Context(), cluster.Options{Dir: f.dir("n1"), NodeID: "n1", Lock: lock, Log: log,
			OnFatal: fail, Peers: peers, Logger: logger}))
		if err := replica.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}

		listener, err := f.network.Listen(f.address("n1"))
		if err != nil {
			t.Fatalf("after Shutdown: %v", err)
		}
		listener.Close()
	})
}
