package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Language is a library, and the command that runs its program.
type Language struct {
	Name    string
	command []string
}

// Go builds the program of the Go library.
func Go(t testing.TB) Language {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "golang")
	run(t, "go", "build", "-C", root(t), "-ldflags=-s -w", "-o", binary, "./test/clients/golang")
	return Language{"go", []string{binary}}
}

// Foreign installs the Python and TypeScript libraries in their folders. Only the first time needs a network.
func Foreign(t testing.TB) []Language {
	t.Helper()
	python, typescript := root(t)+"/client/python/", root(t)+"/client/typescript/"
	run(t, python+"check", "--install")
	run(t, typescript+"check", "--install")
	return []Language{
		{"python", []string{python + ".venv/bin/python", python + "tests/program.py"}},
		{"typescript", []string{"node", typescript + "test/program.mjs"}},
	}
}

// Java builds the Java library and its program. Only the first time needs a network.
func Java(t testing.TB) Language {
	t.Helper()
	run(t, root(t)+"/client/java/check", "--install")

	target := root(t) + "/client/java/client/target/"
	jars, err := os.ReadFile(target + "classpath")
	if err != nil {
		t.Fatal(err)
	}

	// The suite starts hundreds of short-lived JVMs, which would otherwise spend most of their time compiling.
	return Language{"java", []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
		"--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow",
		"-cp", target + "classes:" + target + "test-classes:" + string(jars), "io.github.waxwingmq.client.suite.Program"}}
}

// BlockingPython is the Python program with the blocking client. Foreign installs it.
func BlockingPython(t testing.TB) Language {
	t.Helper()
	python := root(t) + "/client/python/"
	return Language{"blocking", []string{python + ".venv/bin/python", python + "tests/program.py", "--blocking"}}
}

// EagerPython is the Python program with asyncio.eager_task_factory. Foreign installs it.
func EagerPython(t testing.TB) Language {
	t.Helper()
	python := root(t) + "/client/python/"
	return Language{"eager", []string{python + ".venv/bin/python", python + "tests/program.py", "--eager"}}
}

func root(t testing.TB) string {
	t.Helper()
	return run(t, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/waxwing-mq/waxwing")
}

func run(t testing.TB, command string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), command, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v; `make packages` installs the tools\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}
