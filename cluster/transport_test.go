package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/segmentsync"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// tlsNet has the links of nodes on an in-memory network, with real mutual TLS, PEER_HELLO and raft transport.
type tlsNet struct {
	t       *testing.T
	pki     *identitytest.PKI
	network memnet.Network
}

// wire is one node's end of that network.
type wire struct {
	*transport.Transport
	links *peer.Links
	group atomic.Pointer[cluster.Replica] // answers links for segments
}

func newTLSNet(t *testing.T) *tlsNet { return &tlsNet{t: t, pki: identitytest.New(t)} }

// wire opens a node's end.
func (n *tlsNet) wire(node string) *wire {
	n.t.Helper()
	end := &wire{}
	key := peer.Key{Group: peer.GroupName, Purpose: protocol.PeerRaft}
	segments := peer.Key{Group: peer.GroupName, Purpose: protocol.PeerSegments}
	end.links = peer.New(peer.Options{Node: node, Identity: n.pki.Source(node), Dial: n.network.From(node),
		Member: func(*protocol.PeerHello) error { return nil },
		Handlers: map[peer.Key]func(*peer.Conn){key: func(c *peer.Conn) { end.Transport.Handle(c) },
			segments: func(c *peer.Conn) {
				if g := end.group.Load(); g != nil {
					g.ServeSegments(c)
				}
			}}})

	end.Transport = transport.New(transport.Options{Links: end.links,
		Address: raftnode.Address(node, node), Logger: hclog.NewNullLogger()})
	l, err := n.network.Listen(node)
	if err != nil {
		n.t.Fatal(err)
	}

	served := make(chan error, 1)
	go func() { served <- end.links.Serve(context.Background(), l) }()
	n.t.Cleanup(func() {
		if err := errors.Join(end.Close(), end.links.Shutdown(context.Background()), <-served); err != nil {
			n.t.Error(err)
		}
	})
	return end
}

// TestTransportSenders: raft gets a request only if it names the node whose certificate its link has
// (docs/internals/identity.md, rule 5; raft takes any name, and skips its membership check for none).
func TestTransportSenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTLSNet(t)
		n1, n2 := w.wire("n1"), w.wire("n2")
		got := make(chan raft.RPC, 10)
		stop := make(chan struct{})
		defer close(stop)

		go func() {
			for {
				select {
				case r := <-n2.Consumer():
					got <- r
					if _, isVote := r.Command.(*raft.RequestVoteRequest); isVote {
						r.Respond(&raft.RequestVoteResponse{Term: 7}, nil)
					} else {
						r.Respond(&raft.AppendEntriesResponse{Term: 8}, nil)
					}
				case <-stop:
					return
				}
			}
		}()

		n2.SetHeartbeatHandler(func(raft.RPC) { t.Error("a heartbeat has bypassed raft's main loop") })
		for _, test := range []struct {
			id string
			ok bool
		}{{"n1", true}, {"n2", false}, {"n3", false}, {"", false}, {"N1", false}, {"n1 ", false}} {
			header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(test.id), Addr: []byte("x")}
			var vote raft.RequestVoteResponse
			err := n1.RequestVote("n2", raftnode.Address("n2", "n2"),
				&raft.RequestVoteRequest{RPCHeader: header, Term: 1}, &vote)
			if (err == nil) != test.ok || test.ok != (vote.Term == 7) || !test.ok &&
				!strings.Contains(err.Error(), "another node") {
				t.Errorf("a vote asked by %q: %v, term %d", test.id, err, vote.Term)
			}

			var beat raft.AppendEntriesResponse
			err = n1.AppendEntries("n2", raftnode.Address("n2", "n2"),
				&raft.AppendEntriesRequest{RPCHeader: header, Term: 1}, &beat)
			if (err == nil) != test.ok || test.ok != (beat.Term == 8) {
				t.Errorf("a heartbeat by %q: %v, term %d", test.id, err, beat.Term)
			}
		}

		if len(got) != 2 {
			t.Errorf("raft got %d requests, want 2", len(got))
		}
	})
}

// The cost of a byte does not grow with its entry. raft's own decoder would allocate 16 times the size of this one.
func TestTransportAllocatesAnEntryOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTLSNet(t)
		n1, n2 := w.wire("n1"), w.wire("n2")
		data := bytes.Repeat([]byte("entry"), 8<<20/5)
		go func() {
			r := <-n2.Consumer()
			got := r.Command.(*raft.AppendEntriesRequest).Entries[0].Data
			r.Respond(&raft.AppendEntriesResponse{Success: bytes.Equal(got, data)}, nil)
		}()

		request := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ID: []byte("n1")}, Term: 1,
			Entries: []*raft.Log{{Index: 1, Term: 1, Data: data}}}
		var answer raft.AppendEntriesResponse
		var before, after runtime.MemStats

		runtime.ReadMemStats(&before)
		err := n1.AppendEntries("n2", raftnode.Address("n2", "n2"), request, &answer)
		runtime.ReadMemStats(&after)
		if err != nil || !answer.Success {
			t.Fatalf("the entry has not arrived unchanged: %v", err)
		}

		// The network of the test makes copies, too.
		factor := float64(after.TotalAlloc-before.TotalAlloc) / float64(len(data))
		t.Logf("%.1f bytes were allocated for each byte", factor)
		if factor > 8 {
			t.Error("that is too much")
		}
	})
}

// TestTransportAddress: the node that answers must be the one that raft's configuration names.
func TestTransportAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTLSNet(t)
		n1 := w.wire("n1")
		w.wire("n2")
		for _, address := range []raft.ServerAddress{raftnode.Address("n3", "n2"), "n2", "@n2",
			raftnode.Address("n2", "nowhere")} {
			err := n1.RequestVote("n2", address, &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("n1")}},
				new(raft.RequestVoteResponse))
			if err == nil {
				t.Errorf("%q was reached", address)
			}
		}
	})
}

// TestThreeNodes: real nodes over mutual TLS elect a leader, replicate, lose it, elect another, and are the same at
// the end. The timeouts are raft's own.
func TestThreeNodes(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newTLSNet(t)
		ends := map[raft.ServerID]*wire{}
		c := newReplicaSetOver(t, func(id raft.ServerID) raft.Transport {
			ends[id] = w.wire(string(id))
			return ends[id]
		}, three...)
		old := c.leader()
		p := createTopic(t, old.Replica, "orders")
		old.fill(t, p, 0, 50)
		c.settle(c.nodes["n1"], c.nodes["n2"], c.nodes["n3"])

		ends[old.id].links.Suspend(errors.New("the test cuts it off"))
		c.apart[old.id] = true
		leader := c.leader()
		if leader.id == old.id {
			t.Fatal("the node without links leads")
		}
		leader.fill(t, p, 50, 100)
		if _, _, err := old.Replica.ProposeAndWait(contextFor(t, 10*time.Second),
			publish(p, 1, 50, smallBody(50))); err == nil {
			t.Error("a leader without followers acknowledged a record")
		}

		ends[old.id].links.Resume()
		delete(c.apart, old.id)
		c.same(c.nodes["n1"], c.nodes["n2"], c.nodes["n3"])
		for _, id := range three {
			c.nodes[id].holds(t, p, 100)
		}
	})
}

// TestInstallOverTLS: a node that is too far behind gets an install over links of mutual TLS, raft's and those for
// segments.
func TestInstallOverTLS(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newTLSNet(t)
		ends := map[raft.ServerID]*wire{}
		c := newReplicaSetOver(t, func(id raft.ServerID) raft.Transport {
			ends[id] = w.wire(string(id))
			return ends[id]
		}, three...)

		c.segments.setDial(func(ctx context.Context, from raft.ServerID, to raft.Server) (net.Conn, error) {
			return segmentsync.Dialer(ends[from].links)(ctx, to)
		})
		for id, end := range ends {
			end.group.Store(c.nodes[id].Replica)
		}

		p := createTopic(t, c.leader().Replica, "orders")
		to := c.followers()[0]
		c.settle(to)
		ends[to.id].links.Suspend(errors.New("the test cuts it off"))
		c.away(t, p, to.id, 0, 2)
		ends[to.id].links.Resume()
		c.heal()
		c.settle(to)
		if h, _ := to.Log.Head(); !h.Installed {
			t.Errorf("head %+v", h)
		}

		c.leader().big(t, p, 64, 70)
		c.seal(c.followers()...)
		c.same(c.allNodes()...)
	})
}

func contextFor(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
