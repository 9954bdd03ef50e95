// Package nodetest runs whole nodes in one process, for the tests of front ends.
package nodetest

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/brokertest"
	"github.com/waxwing-mq/waxwing/test/clustertest"
	"github.com/waxwing-mq/waxwing/test/memnet"
)

// Options change a cluster.
type Options struct {
	Nodes  int         // 0 = 1
	Policy string      // "" = every client may do everything, and publishing creates topics
	Limits node.Limits // zero = the defaults
	Memory bool        // an in-memory network in place of loopback, for a synctest bubble
	Change func(*Cluster, *node.Options)
}

// Cluster is one node or several in this process.
type Cluster struct {
	Nodes []*node.Node // n1, n2, ...
	PKI   *identitytest.PKI
	Dial  func(ctx context.Context, network, address string) (net.Conn, error)

	t       testing.TB
	memory  *memnet.Network
	ports   map[string]net.Listener // by address
	stopped sync.Map                // indexes of Nodes
}

// Start starts the nodes and waits until they serve clients. They stop when the test ends.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := &Cluster{Nodes: make([]*node.Node, max(o.Nodes, 1)), PKI: identitytest.New(t), t: t,
		Dial: new(net.Dialer).DialContext, ports: map[string]net.Listener{}}
	if o.Memory {
		c.memory = new(memnet.Network)
		c.Dial = c.memory.DialContext
	}
	var members []cluster.Node
	for i := range c.Nodes {
		members = append(members, cluster.Node{ID: fmt.Sprint("n", i+1), Address: c.listen()})
	}
	var options []node.Options
	for _, self := range members {
		options = append(options, c.nodeOptions(o, self, members))
	}
	t.Cleanup(func() { c.each(c.Stop) })
	var failed atomic.Bool
	c.each(func(i int) {
		var err error
		if c.Nodes[i], err = node.Start(t.Context(), options[i]); err != nil {
			t.Errorf("start %s: %v", options[i].ID, err)
			failed.Store(true)
		}
	})
	if failed.Load() {
		t.FailNow()
	}
	return c
}

// each calls f for all nodes at once, because a node alone would wait for a majority.
func (c *Cluster) each(f func(i int)) {
	var work sync.WaitGroup
	for i := range c.Nodes {
		work.Go(func() { f(i) })
	}
	work.Wait()
}

// listen opens a port and returns its address.
func (c *Cluster) listen() string {
	var l net.Listener
	var err error
	if c.memory != nil {
		l, err = c.memory.Listen(fmt.Sprint("127.0.0.1:", len(c.ports)+1))
	} else {
		l, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		c.t.Fatal(err)
	}
	c.ports[l.Addr().String()] = l
	return l.Addr().String()
}

func (c *Cluster) nodeOptions(o Options, self cluster.Node, members []cluster.Node) node.Options {
	options := node.Options{ID: self.ID, DataDir: c.t.TempDir(), Version: "test", Source: c.PKI.Source(self.ID),
		Listen:      node.Addresses{Client: c.listen(), Peer: self.Address, HTTPS: c.listen(), Kafka: c.listen()},
		NewListener: func(_, address string) (net.Listener, error) { return c.ports[address], nil },
		Storage:     storage.Options{GuardBytes: storage.GuardMin(storage.SegmentBytesDefault)},
		Replica:     cluster.Options{StallReject: clustertest.Patience, StallEnd: clustertest.Patience},
		Limits:      o.Limits,
		FirstPolicy: func() ([]byte, error) { return []byte(cmp.Or(o.Policy, brokertest.Policy)), nil },
		OnFatal:     func(err error) { c.t.Errorf("%s failed: %v", self.ID, err) },
	}
	if len(members) > 1 {
		options.Peers = &cluster.PeerOptions{Join: members, BootstrapExpect: len(members), Dial: c.Dial}
	} else { // it starts faster
		options.Replica.LogFileBytes, options.Replica.Election = 4<<20, 10*time.Millisecond
	}
	if o.Change != nil {
		o.Change(c, &options)
	}
	return options
}

// TLS returns the configuration of a client that offers no ALPN protocol.
func (c *Cluster) TLS(cert *ca.Issued) *tls.Config {
	return &tls.Config{RootCAs: c.PKI.Roots(), ServerName: "localhost", Certificates: []tls.Certificate{cert.TLS()}}
}

// Leader waits until a running node leads, and returns its index.
func (c *Cluster) Leader() int {
	for {
		var changed <-chan struct{}
		for i, n := range c.Nodes {
			if _, stopped := c.stopped.Load(i); stopped {
				continue
			}
			store, _, _ := n.Parts()
			if changed == nil {
				_, changed = store.Replica.Leadership().Watch()
			}
			if _, self := store.Replica.Leader(); self {
				return i
			}
		}
		select {
		case <-changed:
		case <-time.After(time.Second): // a follower may learn of the leader before the leader reports it
		}
	}
}

// Stop stops a node. A leader transfers leadership first.
func (c *Cluster) Stop(i int) {
	c.stopped.Store(i, true)
	if n := c.Nodes[i]; n != nil {
		if err := n.Shutdown(context.Background()); err != nil {
			c.t.Errorf("stop n%d: %v", i+1, err)
		}
	}
}

// Native connects with the Go client as spiffe://test.example/client/NAME.
func (c *Cluster) Native(name string) *client.Client {
	c.t.Helper()
	f := c.PKI.ClientFiles(name)
	read := func(file string) []byte { // a client that watches files stops the clock of a bubble
		text, err := os.ReadFile(file)
		if err != nil {
			c.t.Fatal(err)
		}
		return text
	}
	o := client.Options{CertPEM: read(f.Cert), KeyPEM: read(f.Key), CAPEM: read(f.CA), Dialer: c.Dial}
	for _, n := range c.Nodes {
		o.Servers = append(o.Servers, n.ClientAddr())
	}
	native, err := client.Dial(c.t.Context(), o)
	if err != nil {
		c.t.Fatalf("connect as %s: %v", name, err)
	}
	c.t.Cleanup(func() { native.Close(c.t.Context()) })
	return native
}

// StoredBytes returns the size of a topic's batches on the first node. The topic must exist there.
func (c *Cluster) StoredBytes(name topic.Name) (bytes uint64) {
	store, _, _ := c.Nodes[0].Parts()
	found, _ := store.Replica.View().Topic(name)
	for _, id := range found.Partitions {
		bytes += store.Log.PartitionBytes(id)
	}
	return bytes
}
