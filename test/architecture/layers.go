package architecture

import (
	"slices"
	"strings"
)

// Module is the module path of the project.
const Module = "github.com/waxwing-mq/waxwing"

// component is a folder tree in one layer. A component may import components on
// lower layers, never one on its own layer, except itself.
type component struct {
	path  string  // folder below the module root; the longest match wins
	layer float64 // a part of a component may lie between two layers
}

// components gives each component its layer. Most of internal/... is below everything else.
var components = []component{
	{"protocol/topic", 0},
	{"internal/codec", 0},
	{"internal/bucket", 0},
	{"protocol", 1},
	{"protocol/batch", 0.5},
	{"identity", 1},
	{"internal/lineage", 0},
	{"internal/renew", 1.5},
	{"internal/tlsmetrics", 1.5},
	{"cmd/internal/tlstrace", 1.5},
	{"internal/kafkaprobe", 1.5},
	{"internal/uiproxy", 4},
	{"internal/snapshot", 1},
	{"storage/plan", 1.5},
	{"internal/position", 1.5},
	{"internal/recordjson", 0.7},
	{"internal/setting", 1.6},
	{"internal/state", 2},
	{"storage", 2},
	{"internal/policy", 2},
	{"internal/audit", 2},
	{"internal/archive", 2.1},
	{"internal/tier", 2.15},
	{"cluster", 3},
	{"cluster/peer", 2},
	{"cluster/leader", 2.1},
	{"cluster/internal/raftlog", 2.2},
	{"cluster/internal/propose", 2.5},
	{"cluster/datadir", 2.4},
	{"cluster/internal/raftnode", 2.6},
	{"cluster/internal/transport", 2.7},
	{"cluster/internal/logtime", 2.7},
	{"cluster/internal/control", 2.8},
	{"cluster/internal/divergence", 2.8},
	{"cluster/internal/ticketkey", 2.8},
	{"cluster/internal/readindex", 2.8},
	{"cluster/internal/cleaner", 2.7},
	{"cluster/internal/retention", 2.8},
	{"cluster/internal/doubt", 2.8},
	{"cluster/internal/archiver", 2.9},
	{"cluster/internal/offloader", 2.9},
	{"cluster/internal/leadership", 2.9},
	{"cluster/internal/membership", 2.95},
	{"cluster/internal/segmentsync", 2.7},
	{"cluster/recovery", 3.5},
	{"client", 3},
	{"identity/workload", 3}, // not below client, which must not depend on grpc-go
	{"broker/internal/apierror", 3.1},
	{"broker/internal/quota", 3.1},
	{"broker/internal/readbudget", 3.1},
	{"broker/internal/authz", 3.2},
	{"broker/internal/group", 3.3},
	{"broker/internal/kafkagroup", 3.3},
	{"broker/internal/issuer", 3.3},
	{"broker/internal/activity", 3.4},
	{"broker/internal/session", 3.5},
	{"broker/internal/kafkasession", 3.55},
	{"broker/internal/manage", 3.6},
	{"broker/internal/reqreply", 3.6},
	{"broker/internal/schedule", 3.6},
	{"broker", 4},
	{"broker/internal/mux", 4.5},
	{"examples", 4},
	{"broker/internal/web", 5},
	{"broker/internal/kafka", 5},
	{"internal/tlsbench", 5},
	{"broker/node", 6},
	{"waxwingtest", 6},
	{"bench", 7},
	{"cmd", 8},
	{"test", 9},
	{"test/harness/history", 9.5},
	{"test/harness/powercut/cmd", 10},
	{"test/harness/report", 10},
	{"internal/launch", 4},
	{"internal/btree", -1},
	{"internal/chart", -1},
	{"internal/durable", -1},
	{"internal/failpoint", -1},
	{"internal/format", -1},
	{"internal/guard", -1},
	{"internal/keyring", -1},
	{"internal/pagecache", -1},
	{"internal/prefetch", -1},
	{"internal/principal", -1},
	{"internal/offsetmap", -1},
	{"internal/stdlog", -1},
	{"internal/tick", -1},
	{"internal/toolchain", -1},
	{"internal/units", -1},
	{"internal/accept", 1.5},
	{"internal/background", -0.5},
	{"internal/clientconfig", -0.5},
}

// owner says that only the named components may import a dependency.
type owner struct {
	imports string // import path; itself and everything below it
	by      []string
}

// owners is the last column of the table in docs/internals/design.md section 1. Tests are free to use a dependency as an oracle,
// so only non-test files must follow it.
var owners = []owner{
	{imports: "github.com/spf13/cobra", by: []string{"cmd"}},
	{imports: "github.com/spf13/pflag", by: []string{"cmd"}},
	{imports: "go.yaml.in/yaml", by: []string{"cmd", "internal/policy"}},
	{imports: "github.com/HdrHistogram/hdrhistogram-go", by: []string{"bench"}},
	{imports: "github.com/prometheus/client_golang/prometheus/promhttp", by: []string{"broker/internal/web"}},
	{imports: "github.com/hashicorp/raft", by: []string{"cluster"}},
	{imports: "github.com/hashicorp/raft-wal", by: []string{"cluster"}},
	{imports: "github.com/RoaringBitmap/roaring", by: []string{"internal/state"}},
	{imports: "filippo.io/age", by: []string{"internal/archive"}},
	{imports: "github.com/dgraph-io/badger", by: []string{"storage"}},
	{imports: "github.com/spiffe/go-spiffe", by: []string{"identity"}},
	{imports: "github.com/spiffe/go-spiffe/v2/workloadapi", by: []string{"identity/workload"}},
	{imports: "google.golang.org/grpc", by: []string{"identity/workload"}},
	{imports: "github.com/vmihailenco/msgpack", by: []string{"internal/codec"}},
	{imports: "github.com/klauspost/compress", by: []string{"protocol/batch", "broker/internal/kafka",
		"broker/internal/web"}},
	{imports: "github.com/minio/minio-go", by: []string{"internal/bucket"}},
	{imports: "github.com/pierrec/lz4", by: []string{"broker/internal/kafka"}},
	{imports: "github.com/twmb/franz-go", by: []string{"broker/internal/kafka", "internal/kafkaprobe"}},
	{imports: "github.com/fsnotify/fsnotify", by: []string{"identity", "cmd"}},
	{imports: "github.com/KimMachineGun/automemlimit", by: []string{"cmd"}},
	{imports: "github.com/anishathalye/porcupine", by: []string{"test/harness/history"}},
	{imports: "crypto/x509", by: []string{"identity", "cmd", "bench", "client", "broker", "internal/renew",
		"cmd/internal/tlstrace", "internal/tlsbench", "internal/uiproxy", "internal/bucket"}},
}

// selectors are calls and literals with an owner: "package.Name".
var selectors = []struct {
	name       string
	components []string
}{
	{"os.Exit", []string{"cmd", "examples", "test/harness/powercut/cmd", "test/harness/report"}},
	{"log.Fatal", nil},
	{"log.Fatalf", nil},
	{"x509.ParseCertificate", []string{"identity", "cmd/internal/tlstrace"}},
	{"x509.ParseCertificates", []string{"identity"}},
	{"x509.ParsePKCS8PrivateKey", []string{"identity"}},
	{"x509.ParseECPrivateKey", []string{"identity"}},
	{"x509.ParsePKCS1PrivateKey", []string{"identity"}},
	{"tls.X509KeyPair", []string{"identity"}},
	{"tls.LoadX509KeyPair", []string{"identity"}},
	{"http.Server", []string{"broker/internal/web", "internal/uiproxy"}},
	{"http.ListenAndServe", []string{"broker/internal/web"}},
	{"http.Serve", []string{"broker/internal/web"}},
	{"http.NewServeMux", []string{"broker/internal/web"}},
	{"time.Sleep", nil},
	{"time.ParseDuration", []string{"internal/units"}}, // so that 1d means the same everywhere
}

// frontEnds only translate messages. They ask a session.Access for everything else.
var frontEnds = []string{"broker/internal/web", "broker/internal/kafka"}

// What front ends must not use, because it leads to the replica, the store or the policy in force.
var (
	backPackages = []string{"cluster", "storage", "broker/internal/authz", "broker/internal/group"}
	backTypes    = []string{"session.Caller", "session.CallerOf", "session.Node", "broker.Session", "state.View"}
	backMethods  = []string{"Authority", "Connect"} // of broker.Server
)

// starters are the functions that start a broker, with the folders whose test code may call them. The first is
// the harness that all other tests use.
var starters = map[string][]string{
	"node.Start":   {"test/harness/brokertest", "waxwingtest"},
	"launch.Start": {"test/harness/processtest", "internal/launch", "client/main_test.go"}, // examples have no testing.T
	"launch.Spawn": {"test/harness/processtest", "internal/launch"},
}

// vague are package names that say nothing.
var vague = []string{"util", "utils", "common", "helper", "helpers", "types", "models", "misc", "shared"}

// componentOf finds the component of a folder.
func componentOf(dir string) (component, bool) {
	best, found := component{}, false
	for _, r := range components {
		if within(dir, r.path) && (!found || len(r.path) > len(best.path)) {
			best, found = r, true
		}
	}
	return best, found
}

// within reports whether path is root or below it.
func within(path, root string) bool {
	return path == root || strings.HasPrefix(path, root+"/")
}

// mayImport reports whether code in folder from may import the project folder to.
func mayImport(from, to component) bool {
	return from.path == to.path || to.layer < from.layer
}

// allowed reports whether component is named in components, itself or by a parent.
func allowed(path string, components []string) bool {
	return slices.ContainsFunc(components, func(root string) bool { return within(path, root) })
}
