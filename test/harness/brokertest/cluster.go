// Package brokertest runs whole nodes for tests: real TLS, real raft, real Badger, in this process.
//
// This package is not part of the stable API, and may change in any release.
package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Options change the nodes.
type Options struct {
	Nodes    int           // of a cluster: n1, n2, ...; 0 = n1 alone, without peers
	Memory   bool          // networks in memory in place of loopback, for a synctest bubble
	Distance time.Duration // with Memory: the round trip between nodes
	AllPorts bool          // also listen for HTTPS and Kafka
	Dir      string        // the data folder, or in a cluster their parent; default: a folder of the test
	Policy   string        // default: Policy
	PKI      *identitytest.PKI
	Limits   node.Limits  // default: those of a node, but any number of requests may fail
	Logger   *slog.Logger // default in a cluster: that of logtest
	Audit    *audit.Options
	Change   func(*node.Options) // is called before each start of a node
}

// Cluster is one node or several. Its methods are for one goroutine.
type Cluster struct {
	IDs     []string
	Nodes   map[string]*Node // the running nodes
	PKI     *identitytest.PKI
	Peers   memnet.Network // with Options.Memory: between nodes; their ids are hosts
	Clients memnet.Network // with Options.Memory: from clients to Address of a node

	t         testing.TB
	options   Options
	addresses map[string]node.Addresses // a node keeps them when it starts again
}

// Address is where clients reach a node in memory.
func Address(id string) string { return id + ".client:7420" }

// Start is StartCluster, and returns n1.
func Start(t testing.TB, o Options) *Node {
	t.Helper()
	return StartCluster(t, o).Nodes["n1"]
}

// StartCluster starts the nodes and waits until they serve clients. They stop when the test ends.
func StartCluster(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := NewCluster(t, o)
	c.Start(c.IDs...)
	return c
}

// NewCluster chooses the addresses of the nodes and starts none.
func NewCluster(t testing.TB, o Options) *Cluster {
	t.Helper()
	suite.StartsNode(t)
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.Limits == (node.Limits{}) {
		o.Limits = node.DefaultLimits()
		o.Limits.FailuresPerSecond = 1_000_000
	}
	if o.PKI == nil {
		o.PKI = identitytest.New(t)
	}

	c := &Cluster{Nodes: map[string]*Node{}, PKI: o.PKI, t: t, options: o, addresses: map[string]node.Addresses{}}
	c.Peers.RoundTrip = o.Distance
	var ports launch.Ports
	t.Cleanup(ports.Close)

	for i := range max(o.Nodes, 1) {
		id := fmt.Sprint("n", i+1)
		c.IDs, c.addresses[id] = append(c.IDs, id), c.reserve(id, &ports)
	}
	t.Cleanup(c.stopAll)
	return c
}

func (c *Cluster) reserve(id string, ports *launch.Ports) (a node.Addresses) {
	choose := func(inMemory string) string {
		if c.options.Memory {
			return inMemory
		}
		address, err := ports.Reserve("127.0.0.1")
		if err != nil {
			c.t.Fatal(err)
		}
		return address
	}

	a.Client = choose(Address(id))
	if c.options.Nodes > 0 {
		a.Peer = choose(id)
	}
	if c.options.AllPorts {
		a.HTTPS, a.Kafka = choose(id+".client:7422"), choose(id+".client:9093")
	}
	return a
}

// NodeOptions returns the options with which Start opens a node.
func (c *Cluster) NodeOptions(id string) node.Options {
	o := node.Options{ID: id, DataDir: c.options.Dir, Version: "test", Listen: c.addresses[id],
		Limits: c.options.Limits, Logger: c.options.Logger, Audit: c.options.Audit, Source: c.PKI.Source(id),
		Storage:     storage.Options{GuardBytes: storage.GuardMin(storage.SegmentBytesDefault)},
		FirstPolicy: func() ([]byte, error) { return []byte(cmp.Or(c.options.Policy, Policy)), nil },
		OnFatal:     func(err error) { c.t.Errorf("%s: fail-stop: %v", id, err) }}

	o.Kafka.InitialRebalanceDelay = -1
	dial := c.DialContext
	if c.options.Memory {
		dial, o.NewListener = c.Peers.From(id), func(_, address string) (net.Listener, error) {
			if address == id {
				return c.Peers.Listen(address)
			}
			return c.Clients.Listen(address)
		}
	} else { // real time passes: a busy disk is no fault, and a node that is alone starts faster
		o.Replica = cluster.Options{StallReject: clustertest.Patience, StallEnd: clustertest.Patience,
			Election: 10 * time.Millisecond}
	}

	if c.options.Nodes == 0 {
		o.Replica.LogFileBytes = 4 << 20 // it starts faster
	} else {
		o.DataDir = filepath.Join(o.DataDir, id)
		o.Peers = &cluster.PeerOptions{BootstrapExpect: len(c.IDs), Dial: dial}
		o.Logger = cmp.Or(o.Logger, logtest.Logger(c.t, nil).With("node", id))
		for _, other := range c.IDs {
			o.Peers.Join = append(o.Peers.Join, cluster.Node{ID: other, Address: c.addresses[other].Peer})
		}
	}

	if c.options.Change != nil {
		c.options.Change(&o)
	}
	return o
}

// Open starts a node and waits until it serves clients. It is for tests of starting and stopping: any goroutine may
// call it, the node is not in Nodes, and the caller stops it.
func (c *Cluster) Open(ctx context.Context, o node.Options) (*Node, error) {
	n, err := node.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	store, server, registry := n.Parts()
	return &Node{Node: n, ID: o.ID, Addr: n.ClientAddr(), Cluster: c, PKI: c.PKI, Replica: store.Replica,
		Log: store.Log, Broker: server, Identity: o.Source, Registry: registry}, nil
}

// Start starts nodes on their folders, all at once, and waits until they serve clients. That needs a leader.
func (c *Cluster) Start(ids ...string) {
	c.t.Helper()
	nodes := make([]*Node, len(ids))
	errs := make([]error, len(ids))
	var starting sync.WaitGroup
	for i, id := range ids {
		o := c.NodeOptions(id)
		starting.Go(func() { nodes[i], errs[i] = c.Open(c.t.Context(), o) })
	}

	starting.Wait()
	for i, id := range ids {
		if errs[i] == nil {
			c.Nodes[id] = nodes[i]
		}
	}

	if err := cmp.Or(errs...); err != nil {
		c.t.Fatalf("start %v: %v", ids, err)
	}
}

// Stop stops a node as a signal does: a leader transfers leadership while it still serves clients.
func (c *Cluster) Stop(id string) {
	c.Nodes[id].shutdown()
	delete(c.Nodes, id)
}

// Kill ends the connections of a node's clients, and only then stops it.
func (c *Cluster) Kill(id string) {
	c.Nodes[id].Close()
	delete(c.Nodes, id)
}

// stopAll stops all nodes at once. If stopped one by one, they would wait for a majority.
func (c *Cluster) stopAll() {
	var stopping sync.WaitGroup
	for _, n := range c.Nodes {
		stopping.Go(n.shutdown)
	}
	stopping.Wait()
}

// Leader returns the node that leads now. The test ends if there is none.
func (c *Cluster) Leader() *Node {
	c.t.Helper()
	n := c.leader()
	if n == nil {
		c.t.Fatal("no node leads")
	}
	return n
}

func (c *Cluster) leader() *Node {
	for _, n := range c.Nodes {
		if _, self := n.Replica.Leader(); self {
			return n
		}
	}
	return nil
}

// AwaitLeader is Leader, but waits for an election.
func (c *Cluster) AwaitLeader() *Node {
	for {
		_, changed := c.running()[0].Replica.Leadership().Watch()
		if n := c.leader(); n != nil {
			return n
		}
		select {
		case <-changed:
		case <-time.After(time.Second): // a follower may learn of the leader before the leader reports it
		}
	}
}

// Followers waits for a leader and returns the other running nodes, in the order of IDs.
func (c *Cluster) Followers() []*Node {
	leader := c.AwaitLeader()
	return slices.DeleteFunc(c.running(), func(n *Node) bool { return n == leader })
}

func (c *Cluster) running() (nodes []*Node) {
	for _, id := range c.IDs {
		if n := c.Nodes[id]; n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// DialContext reaches the ports that nodes have for clients. Any goroutine may call it.
func (c *Cluster) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if c.options.Memory {
		return c.Clients.DialContext(ctx, network, address)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// Native connects with the Go client as spiffe://test.example/client/NAME.
func (c *Cluster) Native(name string) *client.Client {
	c.t.Helper()
	cert := c.PKI.Client(name) // a client that watches files stops the clock of a bubble
	o := client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: c.PKI.RootsPEM(), ServerName: "localhost",
		Dialer: c.DialContext}
	for _, n := range c.running() {
		o.Servers = append(o.Servers, n.Addr)
	}

	native, err := client.Dial(c.t.Context(), o)
	if err != nil {
		c.t.Fatalf("connect as %s: %v", name, err)
	}

	c.t.Cleanup(func() { native.Close(c.t.Context()) })
	return native
}
