package brokertest

import (
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/memnet"
)

// Cluster is a cluster of complete nodes on in-memory networks. Use it in a synctest bubble. Its methods are for one
// goroutine.
type Cluster struct {
	IDs     []string
	Nodes   map[string]*Node // the running nodes
	PKI     *identitytest.PKI
	Peers   memnet.Network   // between nodes; their ids are hosts
	Clients memnet.Network   // from clients to Address of a node
	Wall    func() time.Time // the clock of every node; nil = the real clock

	t    testing.TB
	root string
	mu   sync.Mutex
}

// Address is where clients reach a node.
func Address(id string) string { return id + ".client:7420" }

// StartCluster starts nodes and waits until they serve clients.
func StartCluster(t testing.TB, ids ...string) *Cluster { return StartClusterAt(t, nil, ids...) }

// StartClusterAt is StartCluster with a clock shared by all nodes.
func StartClusterAt(t testing.TB, wall func() time.Time, ids ...string) *Cluster {
	t.Helper()
	s := &Cluster{IDs: ids, Nodes: map[string]*Node{}, PKI: identitytest.New(t), Wall: wall, t: t, root: t.TempDir()}
	var starting sync.WaitGroup
	for _, id := range ids {
		starting.Go(func() {
			n, err := s.open(id)
			if err != nil {
				t.Errorf("%s: %v", id, err)
				return
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.Nodes[id] = n
		})
	}
	starting.Wait()
	t.Cleanup(s.stop)
	if t.Failed() {
		t.FailNow()
	}
	return s
}

// open starts a node and waits until it serves clients.
func (s *Cluster) open(id string) (*Node, error) {
	p := &cluster.PeerOptions{BootstrapExpect: len(s.IDs), Dial: s.Peers.From(id)}
	for _, other := range s.IDs {
		p.Join = append(p.Join, cluster.Node{ID: other, Address: other})
	}
	listen := func(_, address string) (net.Listener, error) {
		if address == id {
			return s.Peers.Listen(address)
		}
		return s.Clients.Listen(address)
	}
	return start(s.t, Options{PKI: s.PKI, Dial: s.Clients.DialContext}, node.Options{
		ID: id, DataDir: filepath.Join(s.root, id), Peers: p, Replica: cluster.Options{WallClock: s.Wall},
		Listen: node.Addresses{Client: Address(id), Peer: id}, NewListener: listen})
}

// Start restarts a stopped node on its folder and waits until it is ready, which needs a leader.
func (s *Cluster) Start(id string) {
	s.t.Helper()
	n, err := s.open(id)
	if err != nil {
		s.t.Fatalf("start %s: %v", id, err)
	}
	s.Nodes[id] = n
}

// Leader is the node that leads.
func (s *Cluster) Leader() *Node {
	s.t.Helper()
	for _, n := range s.Nodes {
		if _, self := n.Replica.Leader(); self {
			return n
		}
	}
	s.t.Fatal("no node leads")
	return nil
}

// Kill ends a node; a leader transfers leadership first.
func (s *Cluster) Kill(id string) {
	s.t.Helper()
	n := s.Nodes[id]
	delete(s.Nodes, id)
	n.Close()
}

// stop stops all nodes at once. If stopped one by one, they would wait for a majority.
func (s *Cluster) stop() {
	var stopping sync.WaitGroup
	for _, n := range s.Nodes {
		stopping.Go(n.Close)
	}
	stopping.Wait()
}
