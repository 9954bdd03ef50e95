// Package brokertest runs whole nodes for tests: real TLS, real raft, real Badger, in this process.
package brokertest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/audit"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/clustertest"
)

// Policy lets every client of the test trust domain do everything, and creates topics.
const Policy = `
roles:
  everything:
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin]}
bindings:
  - identity: "spiffe://test.example/client/{name}"
    roles: [everything]
auto_create:
  - {topics: ">"}
`

// Options change a node.
type Options struct {
	Dir    string // default: a folder of the test
	Policy string // default: Policy
	PKI    *identitytest.PKI
	Limits node.Limits
	Logger *slog.Logger
	Audit  *audit.Options
	Listen func() (net.Listener, error)                                         // default: loopback
	Dial   func(ctx context.Context, network, address string) (net.Conn, error) // for Raw; default: the real network
}

// Node is a running node.
type Node struct {
	Replica  *cluster.Replica
	Log      *storage.Log
	PKI      *identitytest.PKI
	Broker   *broker.Server
	Identity *identity.Source
	Registry *prometheus.Registry
	Addr     string // of the client listener

	dial func(ctx context.Context, network, address string) (net.Conn, error)
	node *node.Node
	t    testing.TB
}

// Start starts a node and stops it when the test ends.
func Start(t testing.TB, o Options) *Node {
	t.Helper()
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.PKI == nil {
		o.PKI = identitytest.New(t)
	}
	if o.Dial == nil {
		o.Dial = new(net.Dialer).DialContext
	}
	options := node.Options{ID: "n1", DataDir: o.Dir, Listen: node.Addresses{Client: "127.0.0.1:0"},
		Replica: cluster.Options{StallReject: clustertest.Patience, StallEnd: clustertest.Patience}}
	if o.Listen != nil {
		options.NewListener = func(_, _ string) (net.Listener, error) { return o.Listen() }
	}
	n, err := start(t, o, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return n
}

// start adds the options that all test nodes share, and returns once the node serves clients.
func start(t testing.TB, o Options, options node.Options) (*Node, error) {
	options.Version, options.Source = "test", o.PKI.Source(options.ID)
	options.Limits, options.Logger, options.Audit = o.Limits, o.Logger, o.Audit
	options.Storage.GuardBytes = storage.GuardMin(storage.SegmentBytesDefault)
	options.FirstPolicy = func() ([]byte, error) { return []byte(cmp.Or(o.Policy, Policy)), nil }
	options.OnFatal = func(err error) { t.Errorf("%s: fail-stop: %v", options.ID, err) }
	n, err := node.Start(t.Context(), options)
	if err != nil {
		return nil, err
	}
	store, server, registry := n.Parts()
	return &Node{Replica: store.Replica, Log: store.Log, PKI: o.PKI, Broker: server, Identity: options.Source,
		Registry: registry, Addr: n.ClientAddr(), dial: o.Dial, node: n, t: t}, nil
}

// Close stops the node before the test ends. Clients lose their connections before a leader transfers leadership.
func (n *Node) Close() {
	ctx := context.Background()
	if err := errors.Join(n.Broker.Shutdown(ctx), n.node.Shutdown(ctx)); err != nil {
		n.t.Errorf("stop node: %v", err)
	}
}

// PolicyFor is a document that gives one client some verbs on some topics, and "admin" everything.
func PolicyFor(client string, verbs, topics string) string {
	return strings.NewReplacer("CLIENT", client, "VERBS", verbs, "TOPICS", topics).Replace(`
bindings:
  - identity: "spiffe://test.example/client/admin"
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin]}
  - identity: "spiffe://test.example/client/CLIENT"
    allow:
      - {verbs: [VERBS], topics: [TOPICS]}
`)
}

// DialContext reaches the client ports of the nodes; it has the shape of client.Options.Dialer.
func (n *Node) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return n.dial(ctx, network, address)
}
