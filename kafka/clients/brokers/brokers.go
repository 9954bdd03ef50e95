// Package brokers runs a cluster of three broker processes with Kafka listeners, for tests and benchmarks.
package brokers

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/launch"
	"github.com/waxwing-mq/waxwing/policy"
)

// Cluster is three brokers. They end with the test.
type Cluster struct {
	PKI    *identitytest.PKI
	Nodes  []*launch.Process
	Kafka  []string // the address of each node for Kafka clients
	Native []string // and for native clients
}

const configuration = `
node: {id: %s, data_dir: data}
trust_domain: %s
listen: {client: %q, peer: %q, kafka: %q, https: ""}
cluster: {bootstrap_expect: 3, join: [%s]}
tls: {cert: %q, key: %q, ca: %q}
policy: {file: policy.yaml}
`

// Start builds the broker and starts the cluster. A nil policy document allows everything.
func Start(t testing.TB, document []byte) *Cluster {
	t.Helper()
	if document == nil {
		document = policy.Dev(identitytest.TrustDomain)
	}
	binary := build(t)
	c := &Cluster{PKI: identitytest.New(t), Kafka: reserve(t), Native: reserve(t)}
	peers := reserve(t)
	join := fmt.Sprintf("n1@%s, n2@%s, n3@%s", peers[0], peers[1], peers[2])
	for i, id := range []string{"n1", "n2", "n3"} {
		f := c.PKI.Save(id, c.PKI.Broker(id))
		config := fmt.Appendf(nil, configuration, id, identitytest.TrustDomain, c.Native[i], peers[i], c.Kafka[i], join,
			f.Cert, f.Key, f.CA)
		c.Nodes = append(c.Nodes, spawn(t, binary, config, document))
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

// reserve returns an address for each node.
func reserve(t testing.TB) (addresses []string) {
	var ports launch.Ports
	t.Cleanup(ports.Close)
	for range 3 {
		address, err := ports.Reserve("127.0.0.1")
		must(t, err)
		addresses = append(addresses, address)
	}
	return addresses
}

func spawn(t testing.TB, binary string, config, document []byte) *launch.Process {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "waxwing.yaml"), config, 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "policy.yaml"), document, 0o600))
	n, err := launch.Spawn(launch.Options{Binary: binary, Args: []string{"serve", "-c", "waxwing.yaml"}, Dir: dir})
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
