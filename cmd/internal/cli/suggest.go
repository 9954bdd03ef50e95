package cli

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// HelpOrUnknown prints the help, or reports an unknown subcommand.
func HelpOrUnknown(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return c.Help()
	}

	return UsageError("%s has no command %q; %s", c.CommandPath(), args[0], adviseOnCommand(c, args))
}

// FlagError explains an error of the flag parser.
func FlagError(c *cobra.Command, err error) error {
	// The flags may be right for the command that the user has mistyped.
	if args := c.Flags().Args(); c.HasSubCommands() && len(args) > 0 {
		return HelpOrUnknown(c, args)
	}

	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		name, dashes := unknown.GetSpecifiedName(), "--"
		if letters := unknown.GetSpecifiedShortnames(); letters != "" {
			name, _, _ = strings.Cut(letters, "=")
			dashes = "-"
		}
		return UsageError("unknown flag %s%s; %s", dashes, name, adviseOnFlag(c, name))
	}

	if missing, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		_, usage := pflag.UnquoteUsage(missing.GetFlag())
		return UsageError("--%s needs a value: %s", missing.GetFlag().Name, usage)
	}

	return UsageError("%w", err)
}

// Args turns one of cobra's checks of the number of arguments into one that returns a usage error.
func Args(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if check(c, args) == nil {
			return nil
		}

		problem := "an argument is missing"
		for fewer := range args {
			if check(c, args[:fewer]) != nil {
				continue
			}

			problem = "too many arguments (put quotes around one that has spaces, * or >)"
			if fewer == 0 {
				problem = "this command takes no arguments"
			}
		}
		return UsageError("%s; usage: %s", problem, c.UseLine())
	}
}

// adviseOnCommand says what to type instead of args, whose first word is no subcommand of c.
func adviseOnCommand(c *cobra.Command, args []string) string {
	word := strings.ToLower(args[0])
	if advice, ok := foreignCommands[word]; ok && !c.HasParent() {
		return advice
	}

	// The word may be right, but one level too high, as in "waxwing status" or "waxwing create topic".
	var deeper []string
	for _, family := range c.Commands() {
		sub, ok := subcommands(family)[word]
		if !ok || family.Hidden {
			continue
		}
		if len(args) > 1 && closest(args[1], subcommands(c)) == family {
			return didYouMean(sub.CommandPath())
		}
		deeper = append(deeper, sub.CommandPath())
	}
	if len(deeper) > 0 {
		return didYouMean(deeper...)
	}

	if sub := closest(word, subcommands(c)); sub != nil {
		return didYouMean(sub.Name())
	}

	// The word may be the name of a topic or a group, before which the command is missing.
	if c.HasParent() {
		var names []string
		for _, sub := range c.Commands() {
			if !sub.Hidden {
				names = append(names, sub.Name())
			}
		}
		return "it has " + strings.Join(names, ", ")
	}
	return "see: " + c.CommandPath() + " --help"
}

// subcommands returns the visible subcommands by their names and aliases.
func subcommands(c *cobra.Command) map[string]*cobra.Command {
	named := map[string]*cobra.Command{}
	for _, sub := range c.Commands() {
		if sub.Hidden {
			continue
		}

		named[sub.Name()] = sub
		for _, alias := range sub.Aliases {
			named[alias] = sub
		}
	}
	return named
}

// adviseOnFlag says what to type instead of a flag that c does not have.
func adviseOnFlag(c *cobra.Command, name string) string {
	path := strings.TrimPrefix(c.CommandPath(), "waxwing ")
	for _, foreign := range foreignFlags {
		applies := foreign.commands == nil || slices.Contains(foreign.commands, path)
		if applies && slices.Contains(strings.Fields(foreign.names), name) {
			return foreign.advice
		}
	}

	// Kafka's tools have flags where this one has subcommands and arguments, as in "--create --topic orders".
	if sub, ok := subcommands(c)[name]; ok {
		return didYouMean(sub.CommandPath())
	}
	if slices.Contains(argumentFlags, name) && strings.Contains(c.Use, " ") && c.Flags().Lookup(name) == nil {
		return "usage: " + c.UseLine()
	}

	for _, sub := range c.Commands() {
		if !sub.Hidden && sub.Flags().Lookup(name) != nil {
			return "it belongs to a subcommand, such as: " + sub.CommandPath()
		}
	}

	flags := map[string]*pflag.Flag{}
	c.Flags().VisitAll(func(flag *pflag.Flag) {
		if !flag.Hidden {
			flags[flag.Name] = flag
		}
	})

	if flag := closest(strings.ToLower(name), flags); flag != nil {
		return didYouMean("--" + flag.Name)
	}
	return "see: " + c.CommandPath() + " --help"
}

func didYouMean(choices ...string) string {
	if len(choices) == 1 {
		return fmt.Sprintf("did you mean %s?", choices[0])
	}
	return "did you mean one of these?\n  " + strings.Join(choices, "\n  ")
}

// closest returns the value whose name the word most likely stands for, as a typo or as its beginning, or else nil.
func closest[T any](word string, named map[string]*T) *T {
	// In a short word, two changes would turn anything into anything.
	editsMax := min(len(word)/3, 2)

	var best *T
	bestEdits := math.MaxInt
	for _, name := range slices.Sorted(maps.Keys(named)) {
		edits := editDistance(word, name)
		isBeginning := len(word) > 1 && strings.HasPrefix(name, word)

		if (edits <= editsMax || isBeginning) && edits < bestEdits {
			best, bestEdits = named[name], edits
		}
	}
	return best
}

// editDistance counts the insertions, deletions, replacements and swaps of neighbours that turn a into b. This is the
// optimal string alignment distance; the one in cobra is private, and counts a swap twice.
func editDistance(a, b string) int {
	// edits[i][j] is the distance between a[:i] and b[:j].
	edits := make([][]int, len(a)+1)
	for i := range edits {
		edits[i] = make([]int, len(b)+1)

		for j := range edits[i] {
			switch {
			case i == 0 || j == 0:
				edits[i][j] = i + j
			case a[i-1] == b[j-1]:
				edits[i][j] = edits[i-1][j-1]
			default:
				edits[i][j] = 1 + min(edits[i-1][j], edits[i][j-1], edits[i-1][j-1])
			}

			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				edits[i][j] = min(edits[i][j], 1+edits[i-2][j-2])
			}
		}
	}
	return edits[len(a)][len(b)]
}
