package cli

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
)

const (
	completionTimeout = 2 * time.Second
	completionsMax    = 200
)

// Completion offers values for an argument or a flag.
type Completion = func(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective)

// CompleteWords offers the same words every time.
func CompleteWords(words ...string) Completion {
	return cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp)
}

// completeOutputs offers the values of -o that a command has.
func completeOutputs(c *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	formats := []string{"table", "json"}
	switch path := c.CommandPath(); {
	case path == "waxwing sub", path == "waxwing topic peek":
		formats = []string{"pretty", "raw", "body", "jsonl"}
	case strings.HasPrefix(path, "waxwing bench"):
		formats = append(formats, BenchOutputs...)
	}
	return formats, cobra.ShellCompDirectiveNoFileComp
}

// CompleteTopics offers the topics that the caller may see, for the first argument.
func (a *App) CompleteTopics() Completion {
	return a.completeFirst(func(ctx context.Context, c *client.Client, add func(string) bool) error {
		for t, err := range c.Topics().Local().List(ctx, ">") {
			if err != nil || !add(t.Name) {
				return err
			}
		}
		return nil
	})
}

// CompleteGroups offers the consumer groups that the caller may see, for the first argument.
func (a *App) CompleteGroups() Completion {
	return a.completeFirst(a.groups)
}

// CompleteGroupFlag offers the same groups for a flag.
func (a *App) CompleteGroupFlag() Completion {
	return func(c *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return a.complete(c.Context(), typed, a.groups)
	}
}

func (a *App) groups(ctx context.Context, c *client.Client, add func(string) bool) error {
	for g, err := range c.Groups().Local().List(ctx) {
		if err != nil || !add(g.Name) {
			return err
		}
	}
	return nil
}

// lister passes names to add until add returns false.
type lister = func(ctx context.Context, c *client.Client, add func(string) bool) error

func (a *App) completeFirst(list lister) Completion {
	return func(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault // files, as without a completion
		}
		return a.complete(c.Context(), typed, list)
	}
}

// complete asks the broker for the names that begin with typed. It ignores errors, which would only disturb the shell's
// command line.
func (a *App) complete(ctx context.Context, typed string, list lister) (names []string, _ cobra.ShellCompDirective) {
	a.Flags.Quiet = true
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()

	_ = a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		return list(ctx, c, func(name string) bool {
			if strings.HasPrefix(name, typed) && Printable(name) == name {
				names = append(names, name)
			}
			return len(names) < completionsMax
		})
	})

	return names, cobra.ShellCompDirectiveNoFileComp
}
