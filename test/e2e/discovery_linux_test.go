package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestCommandsOutliveTheirOnlyServer(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	s.status("all addresses are known", func(c *admin.ClusterInfo) bool {
		unknown := func(m admin.MemberInfo) bool { return m.Client == "" }
		return len(c.Members) == 3 && !slices.ContainsFunc(c.Members, unknown)
	})

	only := "--server=" + s.client(0)
	s.must("topic", "create", "orders", only)
	s.Kill("n1")
	s.status("another node leads", func(c *admin.ClusterInfo) bool { return c.Leader != "n1" })

	s.must("pub", "orders", "hello", only)
	if said := *s.said.Load(); !strings.Contains(said, "no configured server is available; using node n") {
		t.Errorf("pub does not name the other node: %q", said)
	}
	if got := s.must("sub", "orders", "--from=earliest", "--stop-at-end", "-o=raw", only); got != "hello\n" {
		t.Errorf("the topic has %q, want one record", got)
	}

	for command, want := range map[string]int{
		"whoami --discovery=off": cmdtest.ExitConnect,
		"whoami --discovery=no":  cmdtest.ExitUsage,
		"storage status":         cmdtest.ExitConnect,
		"storage scrub":          cmdtest.ExitConnect,
		"storage verify":         cmdtest.ExitConnect,
		"cluster unfence --yes":  cmdtest.ExitConnect,
		"topic ls --local":       cmdtest.ExitConnect,
	} {
		_, got := s.waxwing(append(strings.Fields(command), only)...)
		if got != want {
			t.Errorf("%s: exit code %d, want %d", command, got, want)
		}
	}
}
