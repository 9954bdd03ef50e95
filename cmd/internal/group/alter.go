package group

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

func newGroupAlter(a *cli.App) *cobra.Command {
	var s cli.Settings[client.GroupSpec]
	c := &cobra.Command{Use: "alter GROUP", Short: "Change settings of a group; they apply to its members at once",
		Long: `Change settings of a group. They apply to its members at once.

--topic replaces the whole list of topics, so name each one that the group should consume. The group
keeps its positions, also in topics that it leaves. It starts at the first record of a topic that is
new to it. A queue that it leaves keeps no jobs for it; the command says so, and asks at a terminal.`,
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(cmd *cobra.Command, args []string) error {
			if len(s.Given) == 0 {
				return cli.UsageError("group alter: nothing to change; see waxwing group alter --help")
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				if err := confirmTopics(ctx, a, c, args[0], &s); err != nil {
					return err
				}

				info, err := c.Groups().Alter(ctx, args[0], s.Spec, s.Given...)
				if err != nil {
					return err
				}
				a.WarnUnattached(&info)
				if len(s.Spec.Ranks) > 0 {
					a.WarnUnmatchedRanks(ctx, c, &info)
				}
				return showGroup(a, &info)
			})
		}}
	s.AddFlags(c, setting.Group, usage, true)
	return c
}

// confirmTopics asks at a terminal before other topics, or another dead-letter topic, cost jobs.
func confirmTopics(ctx context.Context, a *cli.App, c *client.Client, group string,
	s *cli.Settings[client.GroupSpec]) error {
	setsTopics := len(s.Spec.Topics) > 0
	setsDeadLetter := slices.Contains(s.Given, "dead_letter")
	if !setsTopics && !setsDeadLetter {
		return nil
	}

	lines, err := cli.JobsAtStake(ctx, c, group, func(next *client.GroupSpec) {
		if setsTopics {
			next.Topics = s.Spec.Topics
		}
		if setsDeadLetter {
			next.DeadLetter = s.Spec.DeadLetter
		}
	})
	showStakes(a, lines)
	if len(lines) == 0 || a.IsScript() {
		return err
	}

	return a.Confirm("Change group " + group + "?")
}

func showStakes(a *cli.App, lines []string) {
	for _, line := range lines {
		a.ShowStakes(cli.Printable(line))
	}
}
