package architecture_test

import (
	"runtime"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestBinaryLeavesOutHeavyLibraries: charts and man pages must not bring their libraries into every broker.
func TestBinaryLeavesOutHeavyLibraries(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, p := range listFor(t, runtime.GOOS, runtime.GOARCH, "cmd/waxwing") {
		for _, imported := range p.Imports {
			if p.ImportPath == "github.com/minio/minio-go/v7" && imported == "go.yaml.in/yaml/v3" {
				continue // docs/internals/dependencies.md
			}
			for _, heavy := range []string{"gonum.org/", "github.com/spf13/cobra/doc", "github.com/cpuguy83/go-md2man",
				"github.com/russross/blackfriday", "go.yaml.in/yaml/v3", "gopkg.in/yaml"} {
				if strings.HasPrefix(imported, heavy) {
					t.Errorf("the binary links %s, for %s", imported, p.ImportPath)
				}
			}
		}
	}
}
