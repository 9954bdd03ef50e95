package architecture

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestRaceScript: .ci/race repeats a package only if the race detector itself has crashed, and at most twice.
func TestRaceScript(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not installed")
	}
	const (
		ok    = "ok  \ta\t1s\n"
		crash = "ThreadSanitizer: CHECK failed: tsan_rtl.cpp\n"
		end   = "FAIL\tb\t1s\n"

		// goTest notes its packages. It prints $OUTPUT and fails in its first $FAILURES runs.
		goTest = `echo "$*" >>"$0"; [ $(wc -l <"$0") -gt $FAILURES ] || { printf %s "$OUTPUT"; exit 1; }`
	)
	for name, c := range map[string]struct {
		output, failures, runs string
		passes                 bool
	}{
		"no failure":               {"", "0", "a b\n", true},
		"one crash":                {ok + crash + end, "1", "a b\nb\n", true},
		"three crashes":            {crash + end, "3", "a b\nb\nb\n", false},
		"a failed test":            {ok + "--- FAIL: TestX\n" + crash + end, "1", "a b\n", false},
		"a data race":              {ok + "WARNING: DATA RACE\n" + crash + end, "1", "a b\n", false},
		"a failure beside a crash": {"FAIL\ta\t1s\n" + crash + end, "1", "a b\n", false},
		"no package is named":      {"go: cannot find main module\n", "1", "a b\n", false},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "runs")
			cmd := exec.Command("bash", "../../.ci/race", "a b", "bash", "-c", goTest, file)
			cmd.Env = append(os.Environ(), "OUTPUT="+c.output, "FAILURES="+c.failures)
			passed := cmd.Run() == nil
			if runs, err := os.ReadFile(file); err != nil || string(runs) != c.runs || passed != c.passes {
				t.Errorf("passed: %v, runs: %q, %v; want %v and %q", passed, runs, err, c.passes, c.runs)
			}
		})
	}
}
