// Package cmdtest lets a test program act as waxwing. It is for the tests in test/e2e, which cannot import
// cmd/internal.
//
// This package is not part of the stable API, and may change in any release.
package cmdtest

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/root"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// AsProgram in the environment tells TestMain to call Main in place of the tests.
const AsProgram = "WAXWING_TEST_PROGRAM"

// StaysAlive in the environment keeps the process of a broker that ends itself alive, as a hanging disk does.
const StaysAlive = "WAXWING_TEST_LINGERS"

// Release is the version that the program reports.
const Release = root.Release

// SlowMachine holds the default settings of brokers and commands in tests. They allow for slow machines and disks,
// which most tests are not about.
var SlowMachine = map[string]string{"WAXWING_STORAGE_STALL_REJECT": "5m", "WAXWING_STORAGE_STALL_END": "5m",
	"WAXWING_TIMEOUT": "2m"}

// Main runs this process as waxwing, with the failpoints that the environment names, and ends it. Its children also run
// as waxwing.
func Main() {
	if err := failpoint.ArmFromEnv(); err != nil {
		panic(err)
	}
	if err := os.Setenv(AsProgram, "1"); err != nil {
		panic(err)
	}

	exit := os.Exit
	if os.Getenv(StaysAlive) != "" {
		exit = func(int) { select {} }
	}
	os.Exit(root.Main("", exit))
}

// Run runs one command line in this process, and returns its exit code.
func Run(ctx context.Context, a *App, args []string) int { return root.Run(ctx, a, args) }

// Commands returns the tree of all commands.
func Commands() *cobra.Command {
	return root.NewCommand(&App{Env: func(string) string { return "" }})
}

// SameFile reports whether two paths lead to one file or folder.
func SameFile(a, b string) bool { return cli.SameFile(a, b) }

type (
	// App holds the input, output and environment of a command.
	App = cli.App

	// Contexts is the content of contexts.json.
	Contexts = cli.Contexts

	// SurvivorJSON is the output of `cluster recover -o json`.
	SurvivorJSON = cluster.SurvivorJSON
)

// The exit codes, which docs/reference/cli.md describes.
const (
	ExitOK         = cli.ExitOK
	ExitFailure    = cli.ExitFailure
	ExitUsage      = cli.ExitUsage
	ExitNotFound   = cli.ExitNotFound
	ExitDenied     = cli.ExitDenied
	ExitConnect    = cli.ExitConnect
	ExitTimeout    = cli.ExitTimeout
	ExitNoQuorum   = cli.ExitNoQuorum
	ExitRaftLog    = cli.ExitRaftLog
	ExitStorage    = cli.ExitStorage
	ExitStalled    = cli.ExitStalled
	ExitStuck      = cli.ExitStuck
	ExitUnreadable = cli.ExitUnreadable
	ExitFull       = cli.ExitFull
	ExitRemoved    = cli.ExitRemoved
	ExitNewer      = cli.ExitNewer
	ExitConfig     = cli.ExitConfig
	ExitInterrupt  = cli.ExitInterrupt
)
