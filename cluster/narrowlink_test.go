package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	fiveMbit    = 625_000 // bytes per second
	packetBytes = 4 << 10
)

// narrowLink is the link of one node. All connections of the node share its rate, in each direction.
type narrowLink struct {
	network     *memnet.Network
	bufferBytes int // what a proxy in front of the link accepts from each sender at once
	node        atomic.Value
	up, down    *rate.Limiter
	carried     atomic.Int64 // bytes, since the link became narrow
	pumps       sync.WaitGroup

	lossy        atomic.Bool // the queue of the link overflows
	smallPackets atomic.Int64
}

// awaitRetransmission holds up the connection of every seventh small packet, as TCP does after a loss that no later
// packet reveals. A stream of large packets recovers within a round trip.
func (l *narrowLink) awaitRetransmission(packet []byte) {
	if l.lossy.Load() && len(packet) < packetBytes/8 && l.smallPackets.Add(1)%7 == 0 {
		time.Sleep(time.Second)
	}
}

// startBehindLink starts three nodes, of which one can later be put behind a narrow link.
func startBehindLink(t *testing.T, f *testCluster, bufferBytes int) (*narrowLink, *member, topic.PartitionID) {
	link := &narrowLink{network: f.network, bufferBytes: bufferBytes, up: rate.NewLimiter(rate.Inf, packetBytes),
		down: rate.NewLimiter(rate.Inf, packetBytes)}
	t.Cleanup(func() {
		f.stopAll()
		link.pumps.Wait()
	})

	for _, id := range f.ids {
		f.start(id, link.dialFrom(id))
	}
	leader := f.ready(f.ids...)
	p := createTopic(t, leader.Replica, "orders")
	f.settle()
	return link, leader, p
}

func (l *narrowLink) narrow(node string, bytesPerSecond int) {
	l.up.SetLimit(rate.Limit(bytesPerSecond))
	l.down.SetLimit(rate.Limit(bytesPerSecond))
	l.node.Store(node)
}

func (l *narrowLink) dialFrom(from string) func(*cluster.PeerOptions) {
	return func(p *cluster.PeerOptions) {
		p.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			far, err := l.network.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}

			to, _, _ := strings.Cut(address, ":")
			conn, near := memnet.Pipe()
			l.pumps.Go(func() { l.pump(near, far, from, to) })
			l.pumps.Go(func() { l.pump(far, near, to, from) })
			return addressedConn{conn, far.RemoteAddr()}, nil
		}
	}
}

type addressedConn struct {
	net.Conn
	remote net.Addr
}

func (c addressedConn) RemoteAddr() net.Addr { return c.remote }

// pump carries one direction of a connection.
func (l *narrowLink) pump(src, dst net.Conn, from, to string) {
	packets := make(chan []byte, l.bufferBytes/packetBytes)
	l.pumps.Go(func() {
		defer close(packets)
		buf := make([]byte, packetBytes)
		for {
			n, err := src.Read(buf)
			if err != nil {
				return
			}
			packets <- bytes.Clone(buf[:n])
		}
	})

	defer dst.Close()
	for packet := range packets {
		l.awaitRetransmission(packet)
		for node, limiter := range map[string]*rate.Limiter{from: l.up, to: l.down} {
			if l.node.Load() == node {
				time.Sleep(limiter.ReserveN(time.Now(), len(packet)).Delay())
				l.carried.Add(int64(len(packet)))
			}
		}
		if _, err := dst.Write(packet); err != nil {
			src.Close()
		}
	}
}

// burst publishes records through a node, all at once, and waits for their acknowledgements.
func burst(t *testing.T, through *member, p topic.PartitionID, records, recordBytes int) {
	t.Helper()
	var answered sync.WaitGroup
	for i := range records {
		answered.Add(1)
		through.Replica.Submit(cluster.AuthVersion{}, publish(p, 1, uint64(i), make([]byte, recordBytes)),
			func(r apply.Result, _ uint64, err error) {
				defer answered.Done()
				if err != nil || r.Status != apply.StatusOK {
					t.Errorf("record %d: status %v, %v", i, r.Status, err)
				}
			})
	}
	answered.Wait()
}

// A burst crosses the narrow link once for each node that needs it, wherever the link is and whatever its size.
func TestBurstCrossesANarrowLinkOnce(t *testing.T) {
	suite.Need(t, suite.Full)
	const small, large = 1_000_000, 8_000_000
	for name, test := range map[string]struct {
		narrowLeader, forwarded bool
		records, recordBytes    int
		bufferBytes             int
		roundTrip               time.Duration
		crossings               int
	}{
		"follower":                  {records: 12, recordBytes: small, crossings: 1},
		"one record":                {records: 1, recordBytes: large, crossings: 1},
		"far follower":              {records: 1, recordBytes: large, crossings: 1, roundTrip: 20 * time.Millisecond},
		"follower behind a proxy":   {records: 1, recordBytes: large, crossings: 1, bufferBytes: 16 << 20},
		"forwarded by the follower": {records: 1, recordBytes: large, crossings: 2, forwarded: true},
		"leader":                    {records: 12, recordBytes: small, crossings: 2, narrowLeader: true},
		"forwarded to the leader": {records: 2, recordBytes: large, crossings: 3, narrowLeader: true,
			forwarded: true},
	} {
		t.Run(name, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				f.network.RoundTrip = test.roundTrip
				link, leader, p := startBehindLink(t, f, test.bufferBytes)
				narrow, through := f.follower(leader), leader
				if test.forwarded {
					through = narrow
				}
				if test.narrowLeader {
					narrow = leader
				}
				time.Sleep(time.Second) // the leader learns the distances
				term := leader.Replica.Raft().CurrentTerm()

				link.narrow(string(narrow.id), fiveMbit)
				defer link.node.Store("")
				done := make(chan struct{})
				go func() {
					defer close(done)
					burst(t, through, p, test.records, test.recordBytes)
				}()
				needed := test.crossings * test.records * test.recordBytes
				time.Sleep(time.Duration(needed/fiveMbit+3) * time.Second)

				for id, m := range f.nodes {
					if got, _ := m.Replica.View().Partition(p); got.Next != topic.Offset(test.records) {
						t.Errorf("%s has %d of %d records", id, got.Next, test.records)
					}
				}
				if got, limit := link.carried.Load(), int64(needed*11/10); got > limit {
					t.Errorf("the link carried %d bytes, want at most %d", got, limit)
				}
				if got := leader.Replica.Raft().CurrentTerm(); got != term {
					t.Errorf("the term went from %d to %d", term, got)
				}
				link.node.Store("")
				<-done
			})
		})
	}
}

// The leader's own entries fill the queue of its link, which then drops heartbeats too.
func TestLeaderKeepsLeadingWhileItsLinkDropsPackets(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		link, leader, p := startBehindLink(t, f, 0)
		time.Sleep(3 * time.Second) // the leader opens its links
		term := leader.Replica.Raft().CurrentTerm()

		link.narrow(string(leader.id), fiveMbit)
		defer link.node.Store("")
		link.lossy.Store(true)
		burst(t, leader, p, 12, 1_000_000)
		link.lossy.Store(false)

		if got := leader.Replica.Raft().CurrentTerm(); got != term {
			t.Errorf("the term went from %d to %d", term, got)
		}
	})
}

// Followers that wait for the commit index would all count as far behind, and send their clients away.
func TestFollowersApplyWhileALargeRequestArrives(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		const records = 20
		link, leader, p := startBehindLink(t, f, 0)
		link.narrow(string(leader.id), fiveMbit)
		defer link.node.Store("")

		var publishing sync.WaitGroup
		defer publishing.Wait()
		publishing.Go(func() { burst(t, leader, p, records, 1_000_000) })

		for committed := topic.Offset(0); committed < records && !t.Failed(); {
			onLeader, _ := leader.Replica.View().Partition(p)
			committed = onLeader.Next
			time.Sleep(3 * time.Second)

			var applied topic.Offset
			for _, m := range f.nodes {
				if m != leader {
					got, _ := m.Replica.View().Partition(p)
					applied = max(applied, got.Next)
				}
			}
			if applied < committed {
				t.Errorf("3 s after %d records were committed, no follower has applied more than %d", committed, applied)
			}
		}
	})
}

// The whole backlog takes longer than the connections last, but each part of it does not.
func TestBacklogDrainsOverANarrowLinkThatKeepsBreaking(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		const records = 24
		link, leader, p := startBehindLink(t, f, 0)
		behind := f.follower(leader)
		broken := errors.New("the test has broken the links")
		logtest.Expect(t, "peer links are suspended")
		behind.Replica.Links().Suspend(broken)
		burst(t, leader, p, records, 1_000_000)

		link.narrow(string(behind.id), fiveMbit)
		defer link.node.Store("")
		for range 4 {
			behind.Replica.Links().Suspend(broken)
			behind.Replica.Links().Resume()
			time.Sleep(20 * time.Second)
		}
		if got, _ := behind.Replica.View().Partition(p); got.Next != records {
			t.Errorf("the follower has %d of %d records after %d bytes", got.Next, records, link.carried.Load())
		}
	})
}

// The disks have no room to keep anything for the node, and segments are sealed faster than Raft repeats an install.
func TestNodeCatchesUpWithNearlyFullDisks(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.start("n1")
		guard := f.nodes["n1"].Log.Space().Free / 100 * 85
		f.stop("n1")
		f.guards = map[string]uint64{"n1": guard, "n2": guard, "n3": guard}

		link, leader, p := startBehindLink(t, f, 0)
		behind := string(f.follower(leader).id)
		f.kill(behind)
		next := 0
		load := func() {
			leader.big(t, p, next, next+2)
			next += 2
			if err := leader.Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		for range 20 {
			load()
		}

		link.narrow(behind, 300_000)
		m := f.start(behind, link.dialFrom(behind))
		for step := 0; m.Replica.Raft().AppliedIndex() < leader.Replica.Raft().AppliedIndex(); step++ {
			if step == 30 {
				t.Fatalf("the node has not caught up after a minute and %d bytes", link.carried.Load())
			}
			load()
		}
		f.same()
	})
}

// Each part of a segment takes longer than the timeout of its link.
func TestSegmentsCrossAVeryNarrowLink(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		link, leader, p := startBehindLink(t, f, 0)
		behind := string(f.follower(leader).id)
		f.kill(behind)
		leader.big(t, p, 0, 10)
		time.Sleep(2 * time.Minute) // the leader stops keeping its log for the node
		for range 3 {
			leader.pad(t, cluster.LogWindow)
			if err := leader.Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}

		link.narrow(behind, 16_000)
		defer link.node.Store("")
		m := f.start(behind, link.dialFrom(behind))
		time.Sleep(2 * time.Minute)
		if h, _ := m.Log.Head(); !h.Installed {
			t.Errorf("no segments are installed after %d bytes", link.carried.Load())
		}
	})
}

// forgetfulLink makes the other node look for a segment that it does not have, in place of the first one.
type forgetfulLink struct{ net.Conn }

func (l forgetfulLink) Write(b []byte) (int, error) {
	return l.Conn.Write(bytes.ReplaceAll(b, []byte("0000000001-0000000001"), []byte("0000009999-0000009999")))
}

func TestASegmentThatIsGoneHoldsUpNoOthers(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "fetching a segment from a node failed")
	logtest.Expect(t, "could not fetch the segments")
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		p := createTopic(t, c.leader().Replica, "orders")
		var out logBuffer
		c.change = func(o *cluster.Options) { o.Logger = logtest.Logger(t, &out) }
		id := c.followers()[0].id
		c.stop(id)
		to := c.start(id)
		c.heal()
		c.settle(to)
		all := c.away(t, p, to.id, 0, 3)

		c.segments.setWrap(func(_ raft.ServerID, conn net.Conn) net.Conn { return forgetfulLink{conn} })
		c.heal()
		time.Sleep(30 * time.Second)
		if left := int64(to.Replica.ToFetch()); left == 0 || left > all/2 {
			t.Errorf("%d of %d bytes are left to fetch, want one segment of three", left, all)
		}
		if n := out.lines("could not fetch the segments"); n != 1 {
			t.Errorf("%d warnings in 30 s, want 1", n)
		}

		c.segments.setWrap(nil)
		c.settle(to)
	})
}
