package house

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
	{"topic", 0},
	{"protocol/codec", 0},
	{"protocol", 1},
	{"batch", 1},
	{"identity", 1},
	{"snapshot", 1},
	{"storage/plan", 1.5},
	{"internal/position", 1.5},
	{"internal/recordjson", 1.5},
	{"internal/adminjson", 1.6},
	{"state", 2},
	{"storage", 2},
	{"policy", 2},
	{"audit", 2},
	{"cluster", 3},
	{"cluster/peer", 2},
	{"cluster/leader", 2.1},
	{"cluster/raftlog", 2.2},
	{"cluster/propose", 2.5},
	{"cluster/datadir", 2.4},
	{"cluster/raftnode", 2.6},
	{"cluster/transport", 2.7},
	{"cluster/logtime", 2.7},
	{"cluster/control", 2.8},
	{"cluster/ticketkey", 2.8},
	{"cluster/readindex", 2.8},
	{"cluster/cleaner", 2.7},
	{"cluster/retention", 2.8},
	{"cluster/leadership", 2.9},
	{"cluster/membership", 2.95},
	{"cluster/segment", 2.7},
	{"cluster/recovery", 3.5},
	{"client", 3},
	{"identity/workload", 3}, // not below client, which must not depend on grpc-go
	{"broker/request", 3.1},
	{"broker/activity", 3.1},
	{"broker/authority", 3.2},
	{"broker/group", 3.3},
	{"broker/kafkagroup", 3.3},
	{"broker/issuer", 3.3},
	{"broker/session", 3.5},
	{"broker/manage", 3.6},
	{"broker/call", 3.6},
	{"broker/schedule", 3.6},
	{"broker", 4},
	{"broker/mux", 4.5},
	{"examples", 4},
	{"web", 5},
	{"kafka", 5},
	{"bench/handshake", 5},
	{"node", 6},
	{"waxwingtest", 6},
	{"bench", 7},
	{"cmd", 8},
	{"internal/launch", 4},
	{"internal/sim", 4},
	{"internal/powercut", 5},
	{"internal/powercut/cmd", 6},
	{"internal/history", 6}, // for tests only: no component is above it
	{"internal/durable", -1},
	{"internal/failpoint", -1},
	{"internal/format", -1},
	{"internal/lane", -1},
	{"internal/memnet", -1},
	{"internal/mutant", -1},
	{"internal/pagecache", -1},
	{"internal/prefetch", -1},
	{"internal/rows", -1},
	{"internal/tick", -1},
	{"internal/units", -1},
	{"internal/accept", -0.5},
	{"internal/clientconfig", -0.5},
	{"internal/house", -1},
}

// owner says that only the named components may import a dependency.
type owner struct {
	imports string // import path; itself and everything below it
	by      []string
}

// owners is the last column of the table in docs/design.md section 1. Tests are free to use a dependency as an oracle,
// so only non-test files must follow it.
var owners = []owner{
	{imports: "github.com/spf13/cobra", by: []string{"cmd"}},
	{imports: "github.com/spf13/pflag", by: []string{"cmd"}},
	{imports: "go.yaml.in/yaml", by: []string{"cmd", "policy"}},
	{imports: "github.com/HdrHistogram/hdrhistogram-go", by: []string{"bench"}},
	{imports: "gonum.org/v1/plot", by: []string{"bench"}},
	{imports: "github.com/prometheus/client_golang/prometheus/promhttp", by: []string{"web"}},
	{imports: "github.com/hashicorp/raft", by: []string{"cluster"}},
	{imports: "github.com/hashicorp/raft-wal", by: []string{"cluster"}},
	{imports: "github.com/hashicorp/go-immutable-radix", by: []string{"state"}},
	{imports: "github.com/RoaringBitmap/roaring", by: []string{"state"}},
	{imports: "github.com/dgraph-io/badger", by: []string{"storage"}},
	{imports: "github.com/spiffe/go-spiffe", by: []string{"identity"}},
	{imports: "github.com/spiffe/go-spiffe/v2/workloadapi", by: []string{"identity/workload"}},
	{imports: "google.golang.org/grpc", by: []string{"identity/workload"}},
	{imports: "github.com/vmihailenco/msgpack", by: []string{"protocol/codec"}},
	{imports: "github.com/klauspost/compress", by: []string{"batch", "kafka"}},
	{imports: "github.com/pierrec/lz4", by: []string{"kafka"}},
	{imports: "github.com/twmb/franz-go", by: []string{"kafka"}},
	{imports: "github.com/fsnotify/fsnotify", by: []string{"identity", "cmd"}},
	{imports: "github.com/anishathalye/porcupine", by: []string{"internal/history"}},
	{imports: "crypto/x509", by: []string{"identity", "cmd", "bench", "client", "broker", "web"}},
}

// selectors are calls and literals with an owner: "package.Name".
var selectors = []struct {
	name       string
	components []string
}{
	{"os.Exit", []string{"cmd", "examples", "internal/powercut/cmd"}},
	{"log.Fatal", nil},
	{"log.Fatalf", nil},
	{"x509.ParseCertificate", []string{"identity"}},
	{"x509.ParseCertificates", []string{"identity"}},
	{"x509.ParsePKCS8PrivateKey", []string{"identity"}},
	{"x509.ParseECPrivateKey", []string{"identity"}},
	{"x509.ParsePKCS1PrivateKey", []string{"identity"}},
	{"tls.X509KeyPair", []string{"identity"}},
	{"tls.LoadX509KeyPair", []string{"identity"}},
	{"http.Server", []string{"web"}},
	{"http.ListenAndServe", []string{"web"}},
	{"http.Serve", []string{"web"}},
	{"http.NewServeMux", []string{"web"}},
	{"time.Sleep", nil},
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
