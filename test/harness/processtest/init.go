package processtest

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Init is New with the certificates and configurations that `waxwing cluster init` writes. It changes only their paths
// and addresses, and adds the policy and the settings of the options. These must name a Binary. The nodes are node-1,
// node-2 and so on, and Set cannot change them.
func Init(t testing.TB, o Options) *Cluster {
	t.Helper()
	suite.StartsProcess(t)

	// The command refuses hosts on the loopback interface, but all nodes may share such an address.
	dir := filepath.Join(t.TempDir(), "cluster")
	args := []string{"cluster", "init", dir, "--trust-domain", identitytest.TrustDomain, "--shared-name", "127.0.0.1"}
	for i := range o.Nodes {
		args = append(args, hostName(i))
	}
	out, err := exec.CommandContext(t.Context(), o.Binary, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("cluster init: %v\n%s", err, out)
	}

	o.Authority, err = ca.Open(filepath.Join(dir, "pki"))
	must(t, err)

	c := newCluster(t, o, "node-")
	for i, id := range c.IDs {
		c.adopt(id, filepath.Join(dir, "hosts", hostName(i)))
	}
	return c
}

func hostName(index int) string { return fmt.Sprintf("n%d.example.org", index+1) }

// adopt writes the configuration of a node, from the folder that was meant for its host.
func (c *Cluster) adopt(id, folder string) {
	c.t.Helper()
	written, err := os.ReadFile(filepath.Join(folder, "waxwing.yaml"))
	must(c.t, err)

	changes := []string{"/etc/waxwing/policy.yaml", c.File("policy.yaml"), "/etc/waxwing", folder,
		"/var/lib/waxwing", c.File("data-" + id)}
	for i, other := range c.IDs {
		changes = append(changes, hostName(i)+":7420", c.Address(other).Client, hostName(i)+":7421", c.Address(other).Peer)
	}
	text := strings.NewReplacer(changes...).Replace(string(written))

	settings := c.Address(id).Settings(nil)
	delete(settings, "node.id")
	maps.Copy(settings, c.options.Settings)
	text += string(launch.FormatSettings(settings))

	must(c.t, os.WriteFile(c.File(id+".yaml"), []byte(text), 0o600))
}
