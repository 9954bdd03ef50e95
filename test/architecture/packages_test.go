package architecture_test

import (
	"os"
	"os/exec"
	"testing"
)

// TestNoPackageGetsASecondTry: .ci/packages runs the tests once, and fails with them, whatever they print.
func TestNoPackageGetsASecondTry(t *testing.T) {
	const goTest = `echo "ran $*"; printf 'ThreadSanitizer: CHECK failed\nFAIL\tm/b\t1s\n'; exit 1`

	cmd := exec.Command("bash", script(t, "packages"), "./...", "bash", "-c", goTest, "go")
	cmd.Dir = write(t, map[string]string{"go.mod": "module m", "a/a_test.go": "package a", "b/b_test.go": "package b"})
	cmd.Env = append(os.Environ(), "PART_LOG=")
	out, err := cmd.Output()

	if want := "ran m/a m/b\nThreadSanitizer: CHECK failed\nFAIL\tm/b\t1s\n"; err == nil || string(out) != want {
		t.Errorf("got %q and %v, want %q and a failure", out, err, want)
	}
}
