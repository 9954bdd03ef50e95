// Package processtest runs brokers as real processes, for tests and benchmarks that kill, pause or measure them.
//
// This package is not part of the stable API, and may change in any release.
package processtest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Options change the nodes.
type Options struct {
	// OldPolicy leaves the verb import out of the default policy, so that the first release can read it.
	OldPolicy bool

	Nodes        int               // of a cluster: n1, n2, ...; 0 = n1 alone, on other ports at each start
	HTTPS, Kafka bool              // also listen for these
	Binary       string            // default: the running program, which must then act as the broker
	Env          []string          // added to the environment of the brokers
	Dir          string            // default: a folder of the test
	Authority    *ca.Authority     // default: a new one for identitytest.TrustDomain
	Policy       []byte            // nil = every client may do everything
	Settings     map[string]string // by configuration key

	Address func(id string) launch.Node // default: free ports of the loopback interface
}

// Cluster is one broker or several, and a folder with their files. A node has ID.yaml and the data folder data-ID, or
// data if it is alone. All certificates of nodes have the name localhost.
type Cluster struct {
	*launch.Site
	IDs []string  // of the first nodes
	Log io.Writer // also receives the logs of the nodes that start later; may be nil

	t       testing.TB
	options Options
	current atomic.Pointer[launch.Ready] // of the node that was ready last

	mu        sync.Mutex
	ports     launch.Ports               // Guarded by mu.
	addresses map[string]launch.Node     // Guarded by mu.
	processes map[string]*launch.Process // Guarded by mu. The last of each node.
}

// Start is New, and starts all nodes.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := New(t, o)
	c.Start(c.IDs...)
	return c
}

// New writes the files of the nodes and starts none. They are killed when the test ends.
func New(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := newCluster(t, o, "n")
	c.Set(nil)
	return c
}

// newCluster writes the roots and the policy. The IDs of the nodes are the prefix and a number.
func newCluster(t testing.TB, o Options, prefix string) *Cluster {
	t.Helper()
	suite.StartsProcess(t)
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.Authority == nil {
		o.Authority = identitytest.New(t).Authority
	}

	if o.OldPolicy {
		o.Policy = bytes.Replace(policy.Dev(o.Authority.TrustDomain), []byte(", import"), nil, 1)
	}

	c := &Cluster{Site: &launch.Site{Dir: o.Dir, Authority: o.Authority, Policy: o.Policy}, t: t, options: o,
		addresses: map[string]launch.Node{}, processes: map[string]*launch.Process{}}
	t.Cleanup(func() {
		for id, p := range c.Processes() {
			end(t, id, p)
		}
		c.ports.Close()
	})

	for i := range max(o.Nodes, 1) {
		c.IDs = append(c.IDs, fmt.Sprint(prefix, i+1))
	}

	must(t, os.WriteFile(c.File(ca.RootsFile), o.Authority.RootsPEM(), 0o600))
	must(t, c.Configure(nil, nil)) // the policy
	return c
}

// Address returns the addresses in a node's configuration. They are chosen when they are first needed.
func (c *Cluster) Address(id string) launch.Node {
	if c.options.Address != nil {
		return c.options.Address(id)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if n, chosen := c.addresses[id]; chosen {
		return n
	}

	choose := func(wanted bool) string {
		if !wanted {
			return ""
		} else if c.options.Nodes == 0 {
			return "127.0.0.1:0"
		}
		address, err := c.ports.Reserve("127.0.0.1")
		must(c.t, err)
		return address
	}

	c.addresses[id] = launch.Node{ID: id, Client: choose(true), Peer: choose(true), HTTPS: choose(c.options.HTTPS),
		Kafka: choose(c.options.Kafka)}
	return c.addresses[id]
}

// Set writes the files of the first nodes again, with these settings in addition to those of the options.
func (c *Cluster) Set(settings map[string]string) {
	c.t.Helper()
	for _, id := range c.IDs {
		c.configure(id, c.IDs, settings)
	}
}

// SetNode is Set for one of the first nodes.
func (c *Cluster) SetNode(id string, settings map[string]string) {
	c.t.Helper()
	c.configure(id, c.IDs, settings)
}

// Add writes the files of a node that waits to be added to the cluster, and knows the given members.
func (c *Cluster) Add(id string, members ...string) {
	c.t.Helper()
	c.configure(id, append(slices.Clone(members), id), map[string]string{"cluster.bootstrap_expect": "0"})
}

func (c *Cluster) configure(id string, join []string, more map[string]string) {
	c.t.Helper()
	settings := map[string]string{"node.data_dir": c.File("data-" + id)}
	if c.options.Nodes == 0 {
		settings["node.data_dir"] = c.File("data")
	}
	if c.options.Kafka {
		settings["kafka.initial_rebalance_delay"] = "0s"
	}

	maps.Copy(settings, c.options.Settings)
	maps.Copy(settings, more)
	var all []launch.Node
	for _, other := range join {
		all = append(all, c.Address(other))
	}
	must(c.t, c.ConfigureNode(c.Address(id), all, settings))
}

// Start starts nodes and waits until they serve.
func (c *Cluster) Start(ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		c.Spawn(id)
	}
	c.Await(ids...)
}

// Spawn starts a node with more environment variables, and does not wait for it.
func (c *Cluster) Spawn(id string, env ...string) {
	c.t.Helper()
	c.SpawnWith(id, launch.Options{Env: env})
}

// SpawnWith is Spawn with another program, other arguments, or a program to run it under.
func (c *Cluster) SpawnWith(id string, o launch.Options) *launch.Process {
	c.t.Helper()
	if o.Args == nil {
		o.Args = c.ServeArgs(id)
	}

	// The tests replace the certificates themselves. Older programs ignore the variable, but would refuse the key.
	o.Env = slices.Concat([]string{"WAXWING_TLS_RENEWAL=external"}, o.Env, c.options.Env)
	o.Binary = cmp.Or(o.Binary, c.options.Binary)
	if c.options.Nodes > 1 {
		o.Stderr = logtest.Writer(c.t, c.Log)
	} else {
		o.Stderr = logtest.PanicWriter(c.t, c.Log)
	}

	p, err := launch.Spawn(o)
	must(c.t, err)

	c.mu.Lock()
	defer c.mu.Unlock()

	c.processes[id] = p
	return p
}

// Await waits until spawned nodes serve.
func (c *Cluster) Await(ids ...string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Minute)
	defer cancel()
	for _, id := range ids {
		must(c.t, c.AwaitReady(ctx, id))
	}
}

// AwaitReady is Await for a node that may fail.
func (c *Cluster) AwaitReady(ctx context.Context, id string) error {
	p := c.Process(id)
	if err := p.AwaitReady(ctx); err != nil {
		return fmt.Errorf("%s: %w", id, err)
	}
	c.current.Store(&p.Ready)
	return nil
}

// Process returns the last process of a node, or nil. Any goroutine may call it.
func (c *Cluster) Process(id string) *launch.Process { return c.Processes()[id] }

// Processes returns the last process of each node that was started, by ID.
func (c *Cluster) Processes() map[string]*launch.Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.processes)
}

// Kill kills a node like kill -9, if it was started.
func (c *Cluster) Kill(id string) {
	if p := c.Process(id); p != nil {
		p.Kill()
	}
}
