package cluster

import (
	"io"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func TestStatusWarnsOfVotersThatDiffer(t *testing.T) {
	standby := clusterWith(withKafka, withoutKafka)
	standby.Members[1].Voter = false

	withKeys := func(first, second string) *admin.ClusterInfo {
		info := clusterWith(nil, nil)
		info.Members[0].Keys = strings.Fields(first)
		info.Members[1].Keys = strings.Fields(second)
		return info
	}

	for name, c := range map[string]struct {
		info *admin.ClusterInfo
		want string // empty if there must be no warning
	}{
		"no Kafka port":  {clusterWith(withKafka, withoutKafka), "node node-2 lacks listen.kafka"},
		"no HTTPS port":  {clusterWith(withoutKafka, []string{`listen.https: ""`}), "node node-2 lacks listen.https"},
		"nobody has it":  {clusterWith(withoutKafka, withoutKafka), ""},
		"0.2.0":          {clusterWith(withKafka, nil), ""},
		"a standby":      {standby, ""},
		"another number": {clusterWith([]string{`listen.kafka: ":1"`}, []string{`listen.kafka: ":2"`}), ""},
		"a key is added": {withKeys("a b", "a"), ""},
		"a key is moved": {withKeys("b a", "a b"), "node-1 has b, node-2 has a"},
		"one decrypts":   {withKeys("a", "none a"), "node-1 has a, node-2 has none"},
	} {
		problems := clusterProblems(c.info)
		if len(problems) > 0 {
			t.Errorf("%s: --check fails with %q", name, problems)
		}

		var out strings.Builder
		a := &cli.App{Stdout: io.Discard, Stderr: &out, Flags: cli.GlobalFlags{Output: "table"}}
		if err := printStatus(a, c.info, problems); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got the warnings %q, want %q", name, got, c.want)
		}
	}
}
