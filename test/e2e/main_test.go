// Package e2e tests the program as users run it: its commands, the pages of docs, and brokers that are real processes.
package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
)

// TestMain lets the test binary act as the program: for child processes (with cmdtest.AsProgram in the environment),
// and as "waxwing" in test scripts.
func TestMain(m *testing.M) {
	if os.Getenv(cmdtest.AsProgram) != "" {
		cmdtest.Main()
	}

	if filepath.Base(os.Args[0]) != "waxwing" { // scripts set their own environment
		for key, value := range cmdtest.SlowMachine {
			os.Setenv(key, value)
		}

		// Without this, a child with the race detector sleeps for a second before it ends.
		os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	}
	testscript.Main(m, map[string]func(){"waxwing": cmdtest.Main})
}
