package processtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Build compiles the broker in the main module, with the versions of libraries that a release has, and returns its
// path. WAXWING_BINARY names a broker to use instead.
func Build(t testing.TB) string {
	t.Helper()
	suite.StartsProcess(t)
	if binary := os.Getenv("WAXWING_BINARY"); binary != "" {
		return binary
	}
	binary := filepath.Join(t.TempDir(), "waxwing")
	Go(t, nil, "build", "-C", Root(t), "-ldflags=-s -w", "-o", binary, "./cmd/waxwing")
	return binary
}

// BuildCommit compiles the broker of a commit in a folder of the test, and returns its path.
func BuildCommit(t testing.TB, commit string) string {
	t.Helper()
	suite.StartsProcess(t)
	dir := t.TempDir()
	source := filepath.Join(dir, "source.tar")
	for _, args := range [][]string{{"git", "-C", Root(t), "archive", "-o", source, commit},
		{"tar", "-C", dir, "-xf", source}} {
		if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v; in a shallow clone, run: git fetch --unshallow\n%s", args, err, out)
		}
	}

	// With -trimpath, the build cache has every package that has not changed since.
	binary := filepath.Join(t.TempDir(), "waxwing")
	Go(t, []string{"CGO_ENABLED=0"}, "build", "-C", dir, "-trimpath", "-buildvcs=false", "-o", binary, "./cmd/waxwing")
	return binary
}

// Root returns the folder of the main module.
func Root(t testing.TB) string {
	t.Helper()
	return Go(t, nil, "list", "-m", "-f", "{{.Dir}}", "github.com/waxwing-mq/waxwing")
}

// Go runs the go command with additional environment variables and returns its output.
func Go(t testing.TB, env []string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// Launch starts a command that serves with files of its own, such as dev, and waits until it does. It is killed when
// the test ends.
func Launch(t testing.TB, o launch.Options) *launch.Process {
	t.Helper()
	p := Spawn(t, o)
	must(t, p.AwaitReady(t.Context()))
	return p
}

// Spawn is Launch without the wait.
func Spawn(t testing.TB, o launch.Options) *launch.Process {
	t.Helper()
	suite.StartsProcess(t)
	o.Stderr = logtest.PanicWriter(t, o.Stderr)
	p, err := launch.Spawn(o)
	must(t, err)
	t.Cleanup(func() { end(t, strings.Join(o.Args, " "), p) })
	return p
}

// end kills a process, and shows its log if the test has failed.
func end(t testing.TB, name string, p *launch.Process) {
	p.Kill()
	if t.Failed() {
		t.Logf("the log of %s ends:\n%s", name, p.Log())
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
