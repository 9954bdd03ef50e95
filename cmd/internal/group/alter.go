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
	c := &cobra.Command{Use: "alter GROUP", Short: "Change a consumer group's settings",
		Long: `Change a consumer group's settings. Changes apply to its members immediately.

--topic replaces the entire topic list, so specify every topic that the group should consume. The
group keeps its positions, even in topics that are removed from the list. In a newly added topic, it
starts at the first record.

A queue that is removed from the list stops retaining records for the group. The command reports
this and, in a terminal, prompts for confirmation. Scripts must pass -y if a queue would delete
records immediately.`,
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(cmd *cobra.Command, args []string) error {
			if len(s.Given) == 0 {
				return cli.UsageError("group alter: nothing to change; see waxwing group alter --help")
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				info, err := alter(ctx, a, c, args[0], &s)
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

// alter changes settings, after a confirmation if other topics or another dead-letter topic cost jobs.
func alter(ctx context.Context, a *cli.App, c *client.Client, name string,
	s *cli.Settings[client.GroupSpec]) (client.GroupInfo, error) {
	if len(s.Spec.Topics) == 0 && !slices.Contains(s.Given, "dead_letter") {
		return c.Groups().Alter(ctx, name, s.Spec, s.Given...)
	}

	var info client.GroupInfo
	err := a.Delete(ctx, &cli.Deletion{
		Question: "Change group " + name + "?",
		Tunes:    true,
		Preview: func(ctx context.Context) (client.TopicLoss, error) {
			return cli.OrUnknownLoss(c.Groups().PreviewAlter(ctx, name, s.Spec, s.Given...))
		},
		Do: func(ctx context.Context, confirmed client.TopicLoss) (err error) {
			info, err = c.Groups().Confirmed(confirmed).Alter(ctx, name, s.Spec, s.Given...)
			return err
		},
	})
	return info, err
}
