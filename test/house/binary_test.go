package house_test

import (
	"runtime"
	"strings"
	"testing"
)

// TestBinaryLeavesOutHeavyLibraries: charts and man pages must not bring their libraries into every broker.
func TestBinaryLeavesOutHeavyLibraries(t *testing.T) {
	for _, p := range listFor(t, runtime.GOOS, runtime.GOARCH, "cmd/waxwing") {
		for _, heavy := range []string{"gonum.org/", "github.com/spf13/cobra/doc", "github.com/cpuguy83/go-md2man",
			"github.com/russross/blackfriday", "go.yaml.in/yaml/v3", "gopkg.in/yaml"} {
			if strings.HasPrefix(p.ImportPath, heavy) {
				t.Errorf("the binary links %s", p.ImportPath)
			}
		}
	}
}
