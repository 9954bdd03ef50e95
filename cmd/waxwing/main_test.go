package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/serve"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// TestMain lets the test binary act as the program: for child processes (with asProgram in the environment), and as
// "waxwing" in test scripts.
func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		if err := failpoint.ArmFromEnv(); err != nil {
			panic(err)
		}
		program()
		return
	}

	if filepath.Base(os.Args[0]) != "waxwing" { // scripts set their own environment
		for key, value := range slowMachine {
			os.Setenv(key, value)
		}
		os.Setenv("GORACE", raceNoSleep)
	}
	testscript.Main(m, map[string]func(){"waxwing": program})
}

// slowMachine holds the default settings of brokers and commands in tests. They allow for slow machines and disks,
// which these tests are not about.
var slowMachine = map[string]string{"WAXWING_STORAGE_STALL_REJECT": "5m", "WAXWING_STORAGE_STALL_END": "5m",
	"WAXWING_TIMEOUT": "2m"}

// raceNoSleep is GORACE for children. Without it a program with the race detector sleeps for a second before it ends.
const raceNoSleep = "atexit_sleep_ms=0"

// asProgram in the environment makes the test binary run as waxwing.
const asProgram = "WAXWING_TEST_PROGRAM"

// staysAlive in the environment keeps the process of a broker that ends itself alive, as a hanging disk does.
const staysAlive = "WAXWING_TEST_LINGERS"

// program is main in tests. Its children also run as the program.
func program() {
	os.Setenv(asProgram, "1")
	ctx, stop := signals()
	defer stop()
	a := &cli.App{Version: programVersion(), Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: os.Getenv,
		HangUp: serve.CloseSockets, Exit: os.Exit}
	if os.Getenv(staysAlive) != "" {
		a.Exit = func(int) { select {} }
	}
	os.Exit(run(ctx, a, os.Args[1:]))
}
