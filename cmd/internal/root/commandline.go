package root

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// The flag parser keeps only the last of several values, and a command takes an empty value for a missing one. Either
// could make a command act elsewhere, or on more than the user meant. So both are refused for every flag, also for a
// new one, unless it is listed here.
var (
	// An alias of the shell may set these global flags, and its user may then override them.
	overridableFlags = []string{"color", "output", "timeout"}

	// For these, the empty text is a value: none, or the default.
	clearableFlags = []string{"ack-wait", "backoff", "cluster-join", "dead-letter", "kafka-compression", "kafka-configs",
		"node-zone", "reason", "record-key", "rank"}

	// So it is for the addresses of a node, which begin with these words. An empty one closes its port.
	clearablePrefixes = []string{"listen-", "advertise-"}

	// The second argument of these commands is the body of a record, which may be empty.
	commandsWithBody = []string{"waxwing pub", "waxwing req", "waxwing reply"}
)

// checkCommandLine refuses a repeated flag that takes one value, and an empty flag or argument, which usually is an
// unset variable of the shell. line is the whole command line, and args are the arguments of c in it.
func checkCommandLine(c *cobra.Command, line, args []string) error {
	if c.DisableFlagParsing { // The completion of the shell passes the empty word under the cursor.
		return nil
	}

	for i, arg := range args {
		isBody := i == 1 && slices.Contains(commandsWithBody, c.CommandPath())
		if strings.TrimSpace(arg) == "" && !isBody {
			return cli.UsageError("argument %d is empty; usage: %s", i+1, c.UseLine())
		}
	}

	// Only the parser sees every value, so the line is parsed once more, without storing anything.
	flags := pflag.NewFlagSet(c.Name(), pflag.ContinueOnError)
	flags.AddFlagSet(c.Flags())

	given := map[string]string{}
	return flags.ParseAll(line, func(flag *pflag.Flag, value string) error {
		before, repeated := given[flag.Name]
		if repeated && !mayRepeat(c, flag, before == value) {
			return cli.UsageError("--%s takes one value, but is given twice; run the command once for each", flag.Name)
		}
		given[flag.Name] = value

		// An empty value clears a list, and so would drop the others without a word.
		if repeated && cli.IsList(flag) && isClearable(flag) && (before == "" || value == "") {
			return cli.UsageError("--%s is empty once, and given again; an empty one must stand alone", flag.Name)
		}
		if hasEmptyValue(flag, value) && !isClearable(flag) {
			return cli.UsageError("--%s is empty; give it a value, or omit the flag", flag.Name)
		}
		return nil
	})
}

// mayRepeat reports whether nothing is lost if a flag comes again. same says that its value is the same.
func mayRepeat(c *cobra.Command, flag *pflag.Flag, same bool) bool {
	isGlobal := c.Root().PersistentFlags().Lookup(flag.Name) == flag // The --output of cert issue is a folder.
	isOverridable := isGlobal && slices.Contains(overridableFlags, flag.Name)

	return isOverridable || cli.IsList(flag) || flag.Value.Type() == "bool" && same
}

// hasEmptyValue also looks at each item of a list with commas.
func hasEmptyValue(flag *pflag.Flag, value string) bool {
	items := []string{value}
	if flag.Value.Type() == "stringSlice" {
		items = strings.Split(value, ",")
	}

	return slices.ContainsFunc(items, func(item string) bool { return strings.TrimSpace(item) == "" })
}

func isClearable(flag *pflag.Flag) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(flag.Name, prefix) }
	return slices.Contains(clearableFlags, flag.Name) || slices.ContainsFunc(clearablePrefixes, hasPrefix)
}

// protectingVariables each turn on a protection. If an empty one counted as unset, data would be written as plain text,
// or revoked clients would get in, and nothing would say so.
var protectingVariables = []string{"WAXWING_ENCRYPTION_KEY_FILE", "WAXWING_ENCRYPTION_KEY_COMMAND",
	"WAXWING_ARCHIVE_RECIPIENTS", "WAXWING_TLS_CRL", "WAXWING_TLS_CRL_URLS"}
