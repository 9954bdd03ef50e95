// Package brokers runs a cluster of three broker processes with Kafka listeners, for tests and benchmarks.
package brokers

import (
	"context"
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/launch"
)

// Cluster is three brokers. They end with the test.
type Cluster struct {
	PKI    *identitytest.PKI
	Nodes  []*launch.Process
	Kafka  []string // the address of each node for Kafka clients
	Native []string // and for native clients
}

// Start builds the broker and starts the cluster. A nil policy document allows everything.
func Start(t testing.TB, document []byte) *Cluster {
	t.Helper()
	binary, nodes := build(t), reserve(t)
	c := &Cluster{PKI: identitytest.New(t)}
	site := &launch.Site{Dir: c.PKI.Dir, Authority: c.PKI.Authority, Policy: document}
	must(t, site.Configure(nodes, nil))
	for _, n := range nodes {
		c.Kafka, c.Native = append(c.Kafka, n.Kafka), append(c.Native, n.Client)
		c.Nodes = append(c.Nodes, spawn(t, launch.Options{Binary: binary, Args: site.ServeArgs(n.ID)}))
	}
	for _, n := range c.Nodes {
		must(t, n.AwaitReady(t.Context()))
	}
	return c
}

// build compiles the broker in the main module, with the versions of libraries that a release has. WAXWING_BINARY names
// a broker to use instead.
func build(t testing.TB) string {
	if binary := os.Getenv("WAXWING_BINARY"); binary != "" {
		return binary
	}
	binary := filepath.Join(t.TempDir(), "waxwing")
	root := Go(t, nil, "list", "-m", "-f", "{{.Dir}}", "github.com/waxwing-mq/waxwing")
	Go(t, nil, "build", "-C", root, "-ldflags=-s -w", "-o", binary, "./cmd/waxwing")
	return binary
}

// Go runs the go command with additional environment variables and returns its output.
func Go(t testing.TB, env []string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// reserve chooses the addresses of the nodes.
func reserve(t testing.TB) []launch.Node {
	var ports launch.Ports
	t.Cleanup(ports.Close)
	nodes, err := ports.ReserveNodes("127.0.0.1", []string{"n1", "n2", "n3"})
	must(t, err)
	for i := range nodes {
		nodes[i].Kafka, err = ports.Reserve("127.0.0.1")
		must(t, err)
	}
	return nodes
}

func spawn(t testing.TB, o launch.Options) *launch.Process {
	n, err := launch.Spawn(o)
	must(t, err)
	t.Cleanup(func() {
		n.Kill()
		if t.Failed() {
			t.Logf("the log of %s ends:\n%s", n.Ready.Node, n.Log())
		}
	})
	return n
}

// TLS returns the configuration for a Kafka client with a new certificate.
func (c *Cluster) TLS(name string) *tls.Config { return c.PKI.ClientConfig(c.PKI.Client(name)) }

// Options returns the options for a native client with a new certificate.
func (c *Cluster) Options(name string) client.Options {
	f := c.PKI.ClientFiles(name)
	return client.Options{Servers: c.Native, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, RequestTimeout: -1}
}

// Dial connects a native client, which ends with the test.
func (c *Cluster) Dial(t testing.TB, name string) *client.Client {
	t.Helper()
	native, err := client.Dial(t.Context(), c.Options(name))
	must(t, err)
	t.Cleanup(func() { native.Close(t.Context()) })
	return native
}

// Leader returns the node that leads, and waits for one during an election.
func (c *Cluster) Leader(ctx context.Context, native *client.Client) (*launch.Process, error) {
	for {
		if _, err := native.Policy().Get(ctx); err != nil { // only answered with a leader
			return nil, err
		}
		status, err := native.Cluster().Status(ctx)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(c.Nodes, func(n *launch.Process) bool { return n.Ready.Node == status.Leader }); i >= 0 {
			return c.Nodes[i], nil
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
