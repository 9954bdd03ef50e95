package architecture_test

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/architecture"
)

// TestClientDependencies lists all that a program links by importing the client: no Prometheus, no protobuf and no
// broker code.
func TestClientDependencies(t *testing.T) {
	ours := []string{"protocol/batch", "client", "identity", "identity/renewalchain", "identity/renew",
		"internal/durable", "internal/format", "internal/offsetmap", "internal/tick", "protocol", "internal/codec",
		"client/internal/rpc", "protocol/topic", "internal/units", "protocol/recordjson", "internal/principal",
		"internal/guard", "protocol/idempotency", "identity/dname",
		"internal/safefile", "internal/secret", "internal/btree", "client/clientconfig", "internal/filelock",
		"protocol/setting", "protocol/batch/kafkacodec"}

	others := []string{"github.com/fsnotify/fsnotify", "github.com/klauspost/compress", "github.com/pierrec/lz4",
		"github.com/spiffe/go-spiffe/v2/spiffeid", "github.com/vmihailenco/", "golang.org/x/sys",
		"github.com/dustin/go-humanize", "github.com/xhit/go-str2duration"}
	for _, p := range listFor(t, runtime.GOOS, runtime.GOARCH, "client") {
		host, _, _ := strings.Cut(p.ImportPath, "/")
		if strings.Contains(host, ".") && !slices.Contains(ours, strings.TrimPrefix(p.ImportPath, architecture.Module+"/")) &&
			!slices.ContainsFunc(others, func(root string) bool { return strings.HasPrefix(p.ImportPath, root) }) {
			t.Errorf("importing client pulls in %s", p.ImportPath)
		}
	}
}
