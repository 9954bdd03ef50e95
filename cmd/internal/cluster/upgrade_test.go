package cluster

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func TestStatusWarnsOfAnUpgradeThatIsNotFinalized(t *testing.T) {
	const advice = "run: waxwing cluster finalize-upgrade 3"
	for name, c := range map[string]struct {
		versions, supported [2]uint8 // of the two nodes
		pending             bool
	}{
		"all nodes are upgraded":    {versions: [2]uint8{2, 2}, supported: [2]uint8{3, 3}, pending: true},
		"one node is two ahead":     {versions: [2]uint8{2, 2}, supported: [2]uint8{4, 3}, pending: true},
		"one node is not upgraded":  {versions: [2]uint8{2, 2}, supported: [2]uint8{3, 2}},
		"one node is still behind":  {versions: [2]uint8{2, 3}, supported: [2]uint8{3, 3}},
		"no node has read its log":  {versions: [2]uint8{0, 0}, supported: [2]uint8{3, 3}},
		"the upgrade was finalized": {versions: [2]uint8{3, 3}, supported: [2]uint8{3, 3}},
	} {
		info := clusterWith(nil, nil)
		for i := range info.Members {
			info.Members[i].ClusterVersion = c.versions[i]
			info.Members[i].ClusterVersionMax = c.supported[i]
		}

		problems := clusterProblems(info)
		if len(problems) > 0 {
			t.Errorf("%s: --check fails with %q", name, problems)
		}

		for _, output := range []string{"table", "json"} {
			var out strings.Builder
			a := &cli.App{Stdout: &out, Stderr: &out, Flags: cli.GlobalFlags{Output: output}}
			if err := printStatus(a, info, problems); err != nil {
				t.Fatal(err)
			}

			got := strings.Join(strings.Fields(out.String()), " ")
			if strings.Contains(got, advice) != c.pending {
				t.Errorf("%s: got %q, want a pending upgrade: %t", name, got, c.pending)
			}
		}
	}
}
