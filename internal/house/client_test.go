package house_test

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/house"
)

// TestClientDependencies lists all that a program links by importing the client: no Prometheus, no protobuf and no
// broker code.
func TestClientDependencies(t *testing.T) {
	ours := []string{"batch", "client", "identity", "identity/lineage", "identity/renew", "internal/clientconfig",
		"internal/durable", "internal/format", "internal/rows", "internal/tick", "protocol", "protocol/codec",
		"snapshot", "topic"}
	others := []string{"github.com/cespare/xxhash", "github.com/fsnotify/fsnotify", "github.com/klauspost/compress",
		"github.com/spiffe/go-spiffe/v2/spiffeid", "golang.org/x/sys"}
	for _, p := range listFor(t, runtime.GOOS, runtime.GOARCH, "client") {
		host, _, _ := strings.Cut(p.ImportPath, "/")
		if strings.Contains(host, ".") && !slices.Contains(ours, strings.TrimPrefix(p.ImportPath, house.Module+"/")) &&
			!slices.ContainsFunc(others, func(root string) bool { return strings.HasPrefix(p.ImportPath, root) }) {
			t.Errorf("importing client pulls in %s", p.ImportPath)
		}
	}
}
