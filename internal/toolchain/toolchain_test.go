package toolchain_test

import (
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/toolchain"
)

func TestOnlyAFixedGoServesHTTP2(t *testing.T) {
	for version, want := range map[string]bool{
		"go1.26.8":                    false,
		"go1.26.9":                    true,
		"go1.26.10":                   true,
		"go1.27rc1":                   false,
		"go1.27.1":                    false,
		"go1.27.2":                    true,
		"go1.28.0":                    true,
		"go1.26.9 (Red Hat 1.26.9-1)": true,
		"go1.27.3-X:nodwarf5":         true,
		"devel +abcdef":               false,
		toolchain.Pinned:              true, // so no test of HTTP/2 is skipped in `make full`
	} {
		if got := toolchain.HasSafeHTTP2(version); got != want {
			t.Errorf("%s: got %t, want %t", version, got, want)
		}
	}
}

func TestOneToolchainIsPinned(t *testing.T) {
	for file, want := range map[string]string{
		"go.mod":                           "\ntoolchain " + toolchain.Pinned + "\n",
		"deploy/docker/release.Dockerfile": "/golang:" + strings.TrimPrefix(toolchain.Pinned, "go") + " ",
	} {
		text, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}

		if !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q; change it together with toolchain.Pinned", file, want)
		}
	}
}
