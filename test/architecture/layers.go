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
	{"identity/dname", "internal/bom", "internal/safefile", "internal/secret"},
	{"internal/btree", "internal/chart", "internal/durable", "internal/failpoint", "internal/format", "internal/guard",
		"internal/pagecache", "internal/prefetch", "internal/principal", "internal/offsetmap", "internal/coalesce",
		"internal/filelock", "internal/publicroots", "internal/tick", "internal/units",
		"storage/keyring", "cluster/internal/logrepeat", "cluster/internal/stdlog", "cmd/internal/owner",
		"internal/yamlfile", "internal/progress"},
	{"internal/background", "client/clientconfig"},

	// Formats and identity.
	{"protocol/topic", "internal/codec", "storage/bucket", "identity/renewalchain"},
	{"protocol/batch", "protocol/topicregex", "cluster/internal/checkpoint"},
	{"protocol/recordjson"},
	{"protocol", "identity", "protocol/snapshot"},
	{"identity/renew", "identity/tlsmetrics", "broker/kafkaprobe", "cmd/internal/tlstrace", "storage/plan",
		"protocol/position", "protocol/search", "protocol/idempotency",
		"identity/accept", "identity/crlfetch", "identity/oidc"},
	{"protocol/setting"},

	// The state and its storage.
	{"cluster/state", "storage", "identity/policy", "broker/audit", "cluster/peer"},
	{"cluster/archive", "cluster/backlog", "cluster/leader"},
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
	{"broker/internal/group", "broker/internal/kafka/kafkagroup", "broker/internal/issuer"},
	{"broker/internal/activity", "broker/internal/kafka/readreplica"},
	{"cluster/recovery", "broker/internal/session"},
	{"broker/internal/kafka/kafkasession", "cmd/topicrestore"},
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
