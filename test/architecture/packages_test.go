package architecture_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestRaceScript: .ci/packages repeats a package only if the race detector itself has crashed, and at most twice.
func TestRaceScript(t *testing.T) {
	const (
		ok    = "ok  \tm/a\t1s\n"
		crash = "ThreadSanitizer: CHECK failed: tsan_rtl.cpp\n"
		end   = "FAIL\tm/b\t1s\n"

		// goTest notes its packages. It prints $OUTPUT and fails in its first $FAILURES runs.
		goTest = `echo "$*" >>"$0"; [ $(wc -l <"$0") -gt $FAILURES ] || { printf %s "$OUTPUT"; exit 1; }`
	)
	for name, c := range map[string]struct {
		output, failures, runs string
		passes                 bool
	}{
		"no failure":               {"", "0", "m/a m/b\n", true},
		"one crash":                {ok + crash + end, "1", "m/a m/b\nm/b\n", true},
		"three crashes":            {crash + end, "3", "m/a m/b\nm/b\nm/b\n", false},
		"a failed test":            {ok + "--- FAIL: TestX\n" + crash + end, "1", "m/a m/b\n", false},
		"a data race":              {ok + "WARNING: DATA RACE\n" + crash + end, "1", "m/a m/b\n", false},
		"a failure beside a crash": {"FAIL\tm/a\t1s\n" + crash + end, "1", "m/a m/b\n", false},
		"no package is named":      {"go: cannot find main module\n", "1", "m/a m/b\n", false},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "runs")
			cmd := exec.Command("bash", script(t, "packages"), "./...", "bash", "-c", goTest, file)
			cmd.Dir = write(t, map[string]string{"go.mod": "module m", "a/a_test.go": "package a", "b/b_test.go": "package b"})
			cmd.Env = append(os.Environ(), "PART_LOG=", "OUTPUT="+c.output, "FAILURES="+c.failures)
			out, err := cmd.Output()
			passed := err == nil
			if got, want := strings.Count(string(out), "RETRY "), strings.Count(c.runs, "\n")-1; got != want {
				t.Errorf("%d repeats are announced, want %d", got, want)
			}
			if runs, err := os.ReadFile(file); err != nil || string(runs) != c.runs || passed != c.passes {
				t.Errorf("passed: %v, runs: %q, %v; want %v and %q", passed, runs, err, c.passes, c.runs)
			}
		})
	}
}
