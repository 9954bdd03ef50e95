package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

var (
	withKafka    = []string{`listen.https: ":7422"`, `listen.kafka: ":9093"`}
	withoutKafka = []string{`listen.https: ":7422"`, `listen.kafka: ""`}
)

// clusterWith returns a healthy cluster with a voter for each list of settings. A node of 0.2.0 has none.
func clusterWith(settings ...[]string) *admin.ClusterInfo {
	info := healthyCluster()
	m := info.Members[1]
	info.Members = nil

	for i, lines := range settings {
		m.ID = nodeID(i + 1)
		m.Peer = m.ID + ":7421"
		m.Client = m.ID + ":7420"
		m.Voter = true
		m.Settings = lines
		info.Members = append(info.Members, m)
	}
	return info
}

func TestANewHostGetsTheSharedSettings(t *testing.T) {
	secrets := []string{`encryption.key_file: "/etc/data.keys"`, `archive.url: "s3://bucket/a"`}
	narrow := []string{`issuer.hosts: ["*.example.org"]`}

	for name, c := range map[string]struct {
		info      *admin.ClusterInfo
		standby   bool
		want, not []string // in the configuration or the output
	}{
		"the majority": {info: clusterWith(withoutKafka, withKafka, withKafka),
			want: []string{"\n" + `listen.kafka: ":9093"`, "differ in listen.kafka"}, not: []string{"listen.https"}},
		"a tie":   {info: clusterWith(withoutKafka, nil, withKafka), want: []string{`listen.kafka: ":9093"`}},
		"0.2.0":   {info: clusterWith(nil, nil), want: []string{"no voter has reported"}},
		"hosts":   {info: clusterWith(narrow), want: []string{`  hosts: ["*.example.org"]`}},
		"standby": {info: clusterWith(narrow), standby: true, not: []string{"hosts:"}},
		"secrets": {info: clusterWith(secrets),
			want: append([]string{"bring the file /etc/data.keys", "credentials for s3://bucket/a"}, secrets...)},
		"a command": {info: clusterWith([]string{`encryption.key_command: ["evil"]`}),
			want: []string{"encryption.key_command, which is not copied"}, not: []string{"evil", "null"}},
		"other ports": {info: clusterWith([]string{`listen.client: ":80"`, `listen.peer: ":81"`}),
			want: []string{`listen.client: ":80"`, `client: "new:80"`, `@new:81"`, "@new:81 --wait"}},
		"no peer port": {info: clusterWith([]string{`listen.peer: ""`}), not: []string{"listen.peer"}},
	} {
		h := hostFolder{host: "new", standby: c.standby}
		next, err := h.place(c.info)
		if err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		h.warn(&cli.App{Stderr: &out}, c.info.Members)
		got := fmt.Sprintf("%s%s%s", h.configuration("example.org"), &out, next)

		has := func(text string) bool { return strings.Contains(got, text) }
		lacks := func(text string) bool { return !has(text) }
		if slices.ContainsFunc(c.want, lacks) || slices.ContainsFunc(c.not, has) {
			t.Errorf("%s: want %q and none of %q, got:\n%s", name, c.want, c.not, got)
		}
	}
}
