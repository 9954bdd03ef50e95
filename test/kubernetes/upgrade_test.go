package kubernetes

import (
	"strings"
	"testing"
)

// TestUpgrade installs the chart of the latest release, upgrades it to this source, goes back, and upgrades again.
// Clients publish and consume throughout.
func TestUpgrade(t *testing.T) {
	c := startCluster(t, "released")
	if c == nil {
		return
	}

	// With a policy in the values, each upgrade and rollback also runs the job that applies it.
	c.run("ln -s released dist; cat >values.yaml <<'END'\n" + block(t, "clients: [orders]") + "\nEND")
	c.run(block(t, "helm install"))
	c.connect()
	released := c.versions()
	l := c.startLoad()

	l.step("upgrade", 3, "ln -sfn 0.0.2 dist\n"+block(t, "helm upgrade"))
	upgraded := c.versions()
	if strings.Count(upgraded, "0.0.2") != 3 {
		t.Errorf("after the upgrade, the nodes run %q, want 0.0.2 three times", upgraded)
	}

	l.step("rollback", 3, block(t, "helm rollback"))
	if got := c.versions(); got != released {
		t.Errorf("after the rollback, the nodes run %q, want %q", got, released)
	}

	l.step("second upgrade", 3, block(t, "helm upgrade"))
	if got := c.versions(); got != upgraded {
		t.Errorf("after the second upgrade, the nodes run %q, want %q", got, upgraded)
	}

	l.check()
}

// versions returns a line for each of the three nodes, with the version of its program.
func (c *cluster) versions() string {
	return c.run(`for pod in waxwing-{0,1,2}; do kubectl exec $pod -c waxwing -- /waxwing version | grep ^version; done`)
}
