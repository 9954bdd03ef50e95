package root

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// These commands only print. An entry of one word matches a command with that name, and its direct subcommands. An
// entry of several words is the whole path of a command.
var (
	streamCommands = []string{"sub", "peek", "top"}
	reportCommands = []string{"ls", "show", "status", "members", "inspect", "verify", "check", "diff", "explain",
		"clients", "doctor", "handshake", "req", "whoami", "version", "help", "completion", "bench",
		"waxwing export", "waxwing config init", cobra.ShellCompRequestCmd}
)

// workOf says what a command is for. A command that is not listed gets the strictest rule.
func workOf(c *cobra.Command) cli.Work {
	named := func(name string) bool {
		return name == c.Name() || name == c.Parent().Name() || name == c.CommandPath()
	}

	switch {
	case c.HasSubCommands(), slices.ContainsFunc(reportCommands, named):
		return cli.PrintsReport
	case slices.ContainsFunc(streamCommands, named):
		return cli.PrintsStream
	}
	return cli.Acts
}

// listeningCommands run until they are stopped, or read from the terminal. Their silence is no sign of a delay.
var listeningCommands = []string{"sub", "pub", "reply", "top", "ui", "cert agent"}

func listens(c *cobra.Command) bool {
	return slices.Contains(listeningCommands, strings.TrimPrefix(c.CommandPath(), "waxwing "))
}

// nodeCommands are about the very node that answers.
var nodeCommands = []string{"waxwing storage status", "waxwing storage scrub", "waxwing storage verify",
	"waxwing cluster unfence"}

// asksOneNode reports whether the result of a command depends on the node that answers.
func asksOneNode(c *cobra.Command) bool {
	local, _ := c.Flags().GetBool("local") // It is false for a command without this flag.
	return local || slices.Contains(nodeCommands, c.CommandPath())
}

// readsNodeSettings reports whether a command takes a node's settings or keys from the environment. The variables of
// other commands may be those of an application.
func readsNodeSettings(c *cobra.Command) bool {
	return c.Flag("config") != nil || c.Flag("encryption-key-file") != nil || c.CommandPath() == "waxwing config check"
}

// destructiveCommands delete or replace something in a cluster, and need not ask first. Those that ask are not listed,
// because cli.App.Confirm notices them.
var destructiveCommands = []string{"apply", "policy apply", "topic alter", "topic unprotect", "group alter",
	"schedule cancel", "token rm", "transaction abort", "storage erase", "cluster replace"}

// destroys reports whether the result of a command must name the cluster.
func destroys(c *cobra.Command) bool {
	dryRun, _ := c.Flags().GetBool("dry-run") // It is false for a command without this flag.
	return !dryRun && slices.Contains(destructiveCommands, strings.TrimPrefix(c.CommandPath(), "waxwing "))
}

// recordFormats lists the commands that know each of the formats for records.
var recordFormats = map[string][]string{
	"pretty": {"sub", "topic peek", "dlq peek", "req"},
	"raw":    {"sub", "topic peek", "dlq peek", "req", "token create"},
	"body":   {"sub", "topic peek", "dlq peek", "req"},
	"jsonl":  {"sub", "topic peek", "dlq peek", "req", "token create"},
}

// warnOfFormat warns if a command does not know the format of -o. That is no error, because 0.1.0 accepted it.
func warnOfFormat(a *cli.App, c *cobra.Command) {
	commands, forRecords := recordFormats[a.Flags.Output]
	path := strings.TrimPrefix(c.CommandPath(), "waxwing ")

	if forRecords && !slices.Contains(commands, path) {
		a.Warnf("-o %s has no effect on %s; use -o table or -o json", a.Flags.Output, path)
	}
}
