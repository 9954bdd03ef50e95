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
	path  string // folder below the module root; the longest match wins
	layer int    // index in layers
}

// folders lists the top-level folders from the bottom to the top, as ARCHITECTURE.md draws them. Tests aside, a folder
// imports only those on earlier lines.
var folders = [][]string{
	{"internal"},
	{"protocol"},
	{"identity"},
	{"storage", "client"},
	{"cluster"},
	{"broker", "bench", "examples"},
	{"cmd", "waxwingtest"},
	{"test"},
}

// layers is a finer order, which also holds within a folder. It lists the components from the bottom to the top.
var layers = [][]string{
	// Small libraries.
	{"identity/dname", "internal/safefile", "internal/secret"},
	{"internal/btree", "internal/chart", "internal/durable", "internal/failpoint", "internal/format", "internal/guard",
		"internal/pagecache", "internal/prefetch", "internal/principal", "internal/offsetmap", "internal/coalesce",
		"internal/filelock", "internal/publicroots", "internal/tick", "internal/toolchain", "internal/units",
		"storage/keyring", "cluster/internal/logrepeat", "cluster/internal/stdlog", "cmd/internal/owner"},
	{"internal/background", "client/clientconfig"},

	// Formats and identity.
	{"protocol/topic", "internal/codec", "storage/bucket", "identity/renewalchain"},
	{"protocol/batch", "protocol/topicregex"},
	{"protocol/recordjson"},
	{"protocol", "identity", "protocol/snapshot"},
	{"identity/renew", "identity/tlsmetrics", "broker/kafkaprobe", "cmd/internal/tlstrace", "storage/plan",
		"protocol/position", "protocol/idempotency",
		"identity/accept", "identity/crlfetch", "identity/oidc"},
	{"protocol/setting"},

	// The state and its storage.
	{"cluster/state", "storage", "identity/policy", "broker/audit", "cluster/peer"},
	{"cluster/archive", "cluster/leader"},
	{"cluster/tier"},

	// Replication, and the client. identity/workload is not below client, which must not depend on grpc-go.
	{"cluster/internal/raftlog"},
	{"cluster/datadir"},
	{"cluster/internal/propose"},
	{"cluster/internal/raftnode"},
	{"cluster/internal/transport", "cluster/internal/logtime", "cluster/internal/cleaner",
		"cluster/internal/segmentsync"},
	{"cluster/internal/control", "cluster/internal/divergence", "cluster/internal/ticketkey",
		"cluster/internal/readindex", "cluster/internal/retention", "cluster/internal/cloneguard"},
	{"cluster/internal/archiver", "cluster/internal/offloader", "cluster/internal/leadership"},
	{"cluster/internal/membership"},
	{"cluster", "client", "identity/workload"},

	// The broker.
	{"broker/internal/apierror", "broker/internal/quota", "broker/internal/readbudget", "broker/internal/loglimit"},
	{"broker/internal/authz"},
	{"broker/internal/group", "broker/internal/kafkagroup", "broker/internal/issuer"},
	{"broker/internal/activity", "broker/internal/readreplica"},
	{"cluster/recovery", "broker/internal/session"},
	{"broker/internal/kafkasession", "cmd/topicrestore"},
	{"broker/internal/manage", "broker/internal/reqreply", "broker/internal/nodequery", "broker/internal/schedule"},
	{"cmd/uiproxy", "broker", "examples", "bench/launch"},
	{"broker/internal/mux"},
	{"broker/internal/web", "broker/internal/kafka", "bench/tlsbench"},
	{"broker/node", "waxwingtest"},

	// Programs and tests.
	{"bench"},
	{"cmd"},
	{"test"},
	{"test/harness/history"},
	{"test/harness/powercut/cmd", "test/harness/report", "test/harness/sleepers"},
}

// owner says that only the named components may import a dependency.
type owner struct {
	imports string // import path; itself and everything below it
	by      []string
}

// owners says who may import a library of docs/internals/dependencies.md. Tests are free to use a dependency as
// an oracle, so only non-test files must follow it.
var owners = []owner{
	{imports: "github.com/spf13/cobra", by: []string{"cmd"}},
	{imports: "github.com/spf13/pflag", by: []string{"cmd"}},
	{imports: "go.yaml.in/yaml", by: []string{"cmd", "identity/policy"}},
	{imports: "github.com/HdrHistogram/hdrhistogram-go", by: []string{"bench"}},
	{imports: "github.com/prometheus/client_golang/prometheus/promhttp", by: []string{"broker/internal/web"}},
	{imports: "github.com/hashicorp/raft", by: []string{"cluster", "cluster/datadir", "cluster/recovery"}},
	{imports: "github.com/hashicorp/raft-wal", by: []string{"cluster"}},
	{imports: "github.com/RoaringBitmap/roaring", by: []string{"cluster/state"}},
	{imports: "filippo.io/age", by: []string{"cluster/archive"}},
	{imports: "github.com/dgraph-io/badger", by: []string{"storage"}},
	{imports: "github.com/spiffe/go-spiffe", by: []string{"identity", "identity/workload"}},
	{imports: "github.com/spiffe/go-spiffe/v2/workloadapi", by: []string{"identity/workload"}},
	{imports: "github.com/go-jose/go-jose", by: []string{"identity/oidc"}},
	{imports: "google.golang.org/grpc", by: []string{"identity/workload"}},
	{imports: "github.com/vmihailenco/msgpack", by: []string{"internal/codec"}},
	{imports: "github.com/klauspost/compress", by: []string{"protocol/batch", "broker/internal/kafka",
		"broker/internal/web"}},
	{imports: "github.com/minio/minio-go", by: []string{"storage/bucket"}},
	{imports: "github.com/pierrec/lz4", by: []string{"broker/internal/kafka"}},
	{imports: "github.com/twmb/franz-go", by: []string{"broker/internal/kafka", "broker/kafkaprobe"}},
	{imports: "github.com/fsnotify/fsnotify", by: []string{"identity", "cmd"}},
	{imports: "github.com/KimMachineGun/automemlimit", by: []string{"cmd"}},
	{imports: "github.com/anishathalye/porcupine", by: []string{"test/harness/history"}},
	{imports: "crypto/x509", by: []string{"identity", "cmd", "bench", "client", "broker", "identity/renew",
		"broker/node", "bench/tlsbench", "cmd/uiproxy", "internal/publicroots"}},
}

// selectors are calls and literals with an owner: "package.Name".
var selectors = []struct {
	name       string
	components []string
}{
	{"os.Exit", []string{"cmd", "examples", "test/harness/powercut/cmd", "test/harness/report",
		"test/harness/sleepers"}},
	{"log.Fatal", nil},
	{"log.Fatalf", nil},
	{"x509.ParseCertificate", []string{"identity", "cmd/internal/tlstrace"}},
	{"x509.ParseCertificates", []string{"identity"}},
	{"x509.ParsePKCS8PrivateKey", []string{"identity"}},
	{"x509.ParseECPrivateKey", []string{"identity"}},
	{"x509.ParsePKCS1PrivateKey", []string{"identity"}},
	{"tls.X509KeyPair", []string{"identity"}},
	{"tls.LoadX509KeyPair", []string{"identity"}},
	{"http.Server", []string{"broker/internal/web", "cmd/uiproxy"}},
	{"http.ListenAndServe", []string{"broker/internal/web"}},
	{"http.Serve", []string{"broker/internal/web"}},
	{"http.NewServeMux", []string{"broker/internal/web"}},
	{"syscall.Flock", []string{"internal/filelock"}},
	{"unix.Flock", nil},
	{"time.Sleep", nil},
	{"time.ParseDuration", []string{"internal/units"}}, // so that 1d means the same everywhere
}

// frontEnds only translate messages. They ask a session.Access for everything else.
var frontEnds = []string{"broker/internal/web", "broker/internal/kafka"}

// What front ends must not use, because it leads to the replica, the store or the policy in force.
var (
	backPackages = []string{"cluster", "storage", "broker/internal/authz", "broker/internal/group"}
	valuesOnly   = []string{"cluster/state", "cluster/tier"} // allowed for their types and errors
	backTypes    = []string{"state.Machine", "tier.Log",
		"session.Caller", "session.CallerOf", "session.Node", "broker.Session", "state.View"}
	backMethods = []string{"Authority", "Connect"} // of broker.Server
)

// starters are the functions that start a broker, with the folders whose test code may call them. The first is
// the harness that all other tests use.
var starters = map[string][]string{
	"node.Start":   {"test/harness/brokertest", "waxwingtest"},
	"launch.Start": {"test/harness/processtest", "bench/launch", "client/main_test.go"}, // examples have no testing.T
	"launch.Spawn": {"test/harness/processtest", "bench/launch"},
}

// vague are package names that say nothing.
var vague = []string{"util", "utils", "common", "helper", "helpers", "types", "models", "misc", "shared"}

// componentOf finds the component of a folder.
func componentOf(dir string) (component, bool) {
	var best component
	for layer, paths := range layers {
		for _, path := range paths {
			if within(dir, path) && len(path) > len(best.path) {
				best = component{path, layer}
			}
		}
	}

	return best, best.path != ""
}

// floorOf returns the line of folders that has the top-level folder of dir.
func floorOf(dir string) (folder string, floor int) {
	folder, _, _ = strings.Cut(dir, "/")
	return folder, slices.IndexFunc(folders, func(line []string) bool { return slices.Contains(line, folder) })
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

// owns reports whether a component is one of the owners, or internal to one. Lying in an owner's folder is not enough:
// cluster/state must not know raft.
func owns(c component, owners []string) bool {
	return slices.ContainsFunc(owners, func(owner string) bool {
		return c.path == owner || within(c.path, owner+"/internal")
	})
}
