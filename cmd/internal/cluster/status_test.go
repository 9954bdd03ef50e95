package cluster

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
)

func healthyCluster() *admin.ClusterInfo {
	figures := protocol.NodeFigures{Leader: "node-1", ClockMs: 1e12, CertUntil: time.UnixMilli(2e12), DiskFree: 1000 << 30,
		AppliedMs: 1e12, Version: "v0.1.1-0.20261230120000-0123456789ab+dirty"}

	return &admin.ClusterInfo{Node: "node-1", Leader: "node-1", Members: []admin.MemberInfo{
		{ID: "node-1", Role: admin.MemberLeader, NodeFigures: figures},
		{ID: "node-2", Role: admin.MemberFollower, NodeFigures: figures},
		{ID: "far-standby-0", Role: admin.MemberStandby, NodeFigures: figures}}}
}

func TestStatusBeginsWithAVerdictAndFits(t *testing.T) {
	const ok = "ok: 2 voters, 1 standby; node-1 leads\nNODE  "
	var info *admin.ClusterInfo
	var m *admin.MemberInfo

	for _, c := range []struct {
		problem string // empty if all is well
		change  func()
	}{
		{"", func() {}},
		{"", func() { m.Lag, m.BehindMs = 1, 3_600_000 }},
		{"", func() { m.Lag, m.BehindMs = 50_000, 200 }},
		{"", func() { m.Archive = &protocol.ArchiveStatus{Restorable: 1, AgeMs: 900} }},
		{"", func() { m.LimitedGroups = "g (parked_records)" }},
		{"", func() { info.NearLimits = []string{"certificates (81 %)"} }},
		{"node-1 knows no leader", func() { info.Leader, m.Leader = "", "" }},
		{"disks are lost", func() { info.Advice = "disks are lost" }},
		{"node-2: no answer", func() { *m = admin.MemberInfo{ID: m.ID, Error: strings.Repeat("no answer ", 40)} }},
		{`node-2: no\x1bspace`, func() { m.Stuck = "no\x1bspace" }},
		{"no contact", func() { m.Leader = "" }},
		{"no contact", func() { m.ContactMs = 60_000 }},
		{"left to copy", func() { m.ToFetch = 1 }},
		{"does not vote", func() { m.Role = admin.MemberLearner }},
		{"", func() { m.Lag, m.LagMs = 50_000, 2000 }},
		{"50s behind", func() { m.Lag, m.LagMs = 500, 50_000 }},
		{"50000 entries behind", func() { m.Lag, m.BehindMs = 50_000, 60_000 }},
		{"by 600h", func() { m.AheadMs = -600 * 3_600_000 }},
		{"expired", func() { m.CertUntil = time.UnixMilli(1) }},
		{"make room", func() { m.DiskGuard = m.DiskFree + 1 }},
		{"no voter issues", func() { m.NeedsIssuer, info.Members[2].IssuingCA = true, "ca" }},
		{"", func() { m.Voter, m.IssuingCA, info.Members[2].NeedsIssuer = true, "ca", true }},
		{"is fenced", func() { info.ReplacedBy = "B" }},
		{"not confirmed", func() { info.Unfenced = []string{"A"} }},
		{"tiered storage is failing", func() { m.Tier = &protocol.TierStatus{Error: "denied"} }},
		{"archiving failed", func() { m.Archive = &protocol.ArchiveStatus{Error: "denied"} }},
		{"archive lacks", func() { m.Archive = &protocol.ArchiveStatus{Restorable: 1, AgeMs: 3_600_000} }},
	} {
		info = healthyCluster()
		m = &info.Members[1]
		c.change()

		var out strings.Builder
		a := &cli.App{Stdout: &out, Stderr: io.Discard, Flags: cli.GlobalFlags{Output: "table"}}
		if err := printStatus(a, info, clusterProblems(info)); err != nil {
			t.Fatal(err)
		}

		first := ok
		if c.problem != "" {
			first = "NOT OK: 1 problem\n"
		}
		got := out.String()
		if !strings.HasPrefix(got, first) || !strings.Contains(got, c.problem) || !strings.Contains(got, "VERSION\n") {
			t.Errorf("want %q, a table and %q, got:\n%s", first, c.problem, got)
		}

		for line := range strings.SplitSeq(got, "\n") {
			if len(line) > 100 {
				t.Errorf("a line has %d columns: %s", len(line), line)
			}
		}
	}
}

func TestStatusShowsZonesAndWarnsOfAMajority(t *testing.T) {
	// A node with - has no zone, one with ? is silent, and one with + is a standby.
	for zones, warning := range map[string]string{
		"a b c":       "",
		"a a a":       "",
		"a a b b c":   "",
		"a a a +b":    "",
		"a b c +a +a": "",
		"a b ?":       "",
		"a b b":       "zone b has 2 of 3 voters",
		"a a b c":     "zone a has 2 of 4 voters",
		"a a a b ?":   "zone a has 3 of 5 voters",
		"a b -":       "node n2 has no zone",
	} {
		info := &admin.ClusterInfo{Leader: "n0"}
		for i, zone := range strings.Fields(zones) {
			m := admin.MemberInfo{ID: fmt.Sprint("n", i), Role: admin.MemberFollower, Voter: zone[0] != '+'}
			m.Zone = strings.Trim(zone, "+-?")
			if zone == "?" {
				m.Error = "no answer"
			}
			info.Members = append(info.Members, m)
		}

		for output, shown := range map[string]string{"table": `(?s)ROLE +ZONE.*n0 +follower +a `, "json": `"zone": ?"a"`} {
			var out strings.Builder
			a := &cli.App{Stdout: &out, Stderr: &out, Flags: cli.GlobalFlags{Output: output}}
			if err := printStatus(a, info, nil); err != nil {
				t.Fatal(err)
			}

			got := out.String()
			if !regexp.MustCompile(shown).MatchString(got) {
				t.Errorf("%s: the zones are missing:\n%s", zones, got)
			}
			if !strings.Contains(got, warning) || warning == "" && strings.Contains(got, "warning") {
				t.Errorf("%s: want the warning %q, got:\n%s", zones, warning, got)
			}
		}
	}
}

func TestTroublesOfTenantsAreWarnings(t *testing.T) {
	info := healthyCluster()
	info.Members[0].LimitedGroups = "g (parked_records)"
	info.NearLimits = []string{"certificates (81 %)"}

	got := strings.Join(clusterWarnings(info), "\n")
	if !strings.Contains(got, "g (parked_records)") || !strings.Contains(got, "certificates (81 %)") {
		t.Errorf("got the warnings %q, want the group and the limit", got)
	}
}
