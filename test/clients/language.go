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

// BlockingPython is the Python program with the blocking client. Foreign installs it.
func BlockingPython(t testing.TB) Language {
	t.Helper()
	python := root(t) + "/client/python/"
	return Language{"blocking", []string{python + ".venv/bin/python", python + "tests/program.py", "--blocking"}}
}

// EagerPython is the Python program with asyncio.eager_task_factory, which needs Python 3.12. If Foreign has installed
// the library for an older one, it looks for another interpreter, also in pyenv. Without one, it skips the test.
func EagerPython(t testing.TB) Language {
	t.Helper()
	python := root(t) + "/client/python/"
	own := python + ".venv/bin/python"
	ofPyenv, _ := filepath.Glob(os.ExpandEnv("$HOME/.pyenv/versions/3.*/bin/python")) // the pattern is valid

	for _, interpreter := range append([]string{own, "python3.14", "python3.13", "python3.12"}, ofPyenv...) {
		err := exec.CommandContext(t.Context(), interpreter, "-c", "from asyncio import eager_task_factory").Run()
		if err != nil {
			continue
		}

		// The one dependency, msgpack, also works without the extension for its interpreter.
		packages := run(t, own, "-c", "import sysconfig; print(sysconfig.get_path('platlib'))")
		path := "PYTHONPATH=" + python + "src:" + packages
		return Language{"eager", []string{"env", path, interpreter, python + "tests/program.py", "--eager"}}
	}

	t.Skip("it needs Python 3.12 or later")
	return Language{}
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
