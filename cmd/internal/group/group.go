package group

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// NewCommand returns `waxwing group`.
func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("group", "Create, list, show, alter, reset, pause and remove consumer groups",
		newGroupCreate(a), newGroupList(a), newGroupShow(a), newGroupAlter(a), newGroupReset(a), newGroupRemove(a),
		newGroupPause(a, "pause", true), newGroupPause(a, "resume", false))
}

// newGroupCreate returns `waxwing group create`. The group's name is the last argument, and a topic may precede it.
func newGroupCreate(a *cli.App) *cobra.Command {
	var start string
	var s cli.Settings[client.GroupSpec]
	c := &cobra.Command{Use: "create GROUP --topic PATTERN... | create TOPIC GROUP",
		Short: "Create a consumer group, whose members share the records of its topics",
		Args:  cli.Args(cobra.RangeArgs(1, 2)),
		Long: `Create a consumer group. If the group already exists, the command succeeds when the settings are
identical and fails otherwise. Named topics must exist, but a pattern does not have to match any
topic yet.

--from sets the start position in existing partitions: earliest (default), latest, an OFFSET (only
with a single partition), a relative time such as -1h, or a timestamp such as 2026-11-24T10:00:00Z.
Partitions that are created later are consumed from their first record.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[len(args)-1]
			if len(args) == 2 {
				s.Spec.Topics = append(s.Spec.Topics, args[0])
			}
			if len(s.Spec.Topics) == 0 {
				return cli.UsageError("group create: name at least one topic, with --topic")
			}

			from, err := pubsub.ParseStart("--from", start)
			if err != nil {
				return err
			}

			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				// CreateIfMissing tells whether the group is new, but accepts one with other tunable settings. Create then fails
				// if those settings differ.
				info, created, err := c.Groups().CreateIfMissing(ctx, name, s.Spec, from)
				if err == nil && !created {
					info, err = c.Groups().Create(ctx, name, s.Spec, from)
				}
				if err != nil {
					return err
				}

				if !created {
					a.Infof("group %s exists already", info.Name)
				}
				a.WarnUnattached(&info)
				a.WarnUnmatchedRanks(ctx, c, &info)

				if a.PrintsForPeople() && a.Flags.Output != "json" {
					return introduceGroup(a, &info)
				}
				return showGroup(a, &info)
			})
		}}

	c.Flags().StringVar(&start, "from", "earliest", "start position: earliest, latest, OFFSET, -1h or a timestamp")
	s.AddFlags(c, setting.Group, usage, false)
	return c
}

// introduceGroup says what a new group consumes and how to go on. Its table of positions would have only zeros.
func introduceGroup(a *cli.App, info *client.GroupInfo) error {
	var waiting uint64
	for _, p := range info.Positions {
		waiting += p.Pending
	}

	_, err := fmt.Fprintf(a.Stdout, "Group %s consumes %s. Records that wait for it: %d.\n", info.Name,
		cli.Printable(strings.Join(info.Topics, ", ")), waiting)
	a.Infof("To print and acknowledge its records: waxwing sub -g %s", info.Name)
	return err
}

func newGroupList(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "ls", Short: "List consumer groups with their lag, members, dead records and health issues",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			groups := []client.GroupInfo{}
			t := &cli.Table{
				Head: []string{"NAME", "TOPICS", "ACK WAIT", "PAUSED", "KIND", "LAG", "AGE", "MEMBERS",
					"DEAD", "ISSUES"},
				Optional: []string{"TOPICS", "KIND", "ACK WAIT"},
			}
			for info, err := range c.Groups().ListWithLag(ctx) {
				if err != nil {
					return err
				}

				groups = append(groups, info)
				var ackWait, paused any = info.AckWait, info.Paused
				if info.Kafka() {
					ackWait, paused = "-", "-"
				}

				t.Add(append([]any{info.Name, strings.Join(info.Topics, " "), ackWait, paused, kindCell(&info)},
					LagCells(&info)...)...)
			}

			if err := a.Print(groups, t); err != nil {
				return err
			}

			if a.Flags.Output != "json" {
				showWorstTroubles(a, groups)
			}
			return nil
		})}
}

func newGroupShow(a *cli.App) *cobra.Command {
	var local bool
	c := &cobra.Command{Use: "show GROUP", Short: "Show a consumer group and its progress in each partition",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			groups := c.Groups()
			if local {
				groups = groups.Local()
			}

			info, err := groups.Get(ctx, args[0])
			if err != nil {
				return err
			}

			a.WarnUnattached(&info)
			return showMembers(a, &info)
		})}

	cli.LocalFlag(c, &local)
	return c
}

func newGroupRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "rm GROUP", Short: "Delete a group and its stored offsets",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			return a.Delete(ctx, &cli.Deletion{
				Question: "Remove group " + args[0] + " and all its positions?",
				Preview: func(ctx context.Context) (client.TopicLoss, error) {
					return cli.OrUnknownLoss(c.Groups().PreviewDelete(ctx, args[0]))
				},
				Do: func(ctx context.Context, confirmed client.TopicLoss) error {
					return c.Groups().Confirmed(confirmed).Delete(ctx, args[0])
				},
			})
		})}
}

func newGroupPause(a *cli.App, word string, paused bool) *cobra.Command {
	short := "Stop deliveries to a group"
	change := (*client.Groups).Pause
	if !paused {
		short = "Resume deliveries to a paused group"
		change = (*client.Groups).Resume
	}
	return &cobra.Command{Use: word + " GROUP", Short: short, Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			_, err := change(c.Groups(), ctx, args[0])
			return err
		})}
}

func showGroup(a *cli.App, info *client.GroupInfo) error {
	t := &cli.Table{
		Head: []string{"TOPIC", "PARTITION", "ACK FLOOR", "END", "LAG", "RETRIES",
			"LOST", "EXPIRED", "FILTERED", "REMOVED"},
		Optional: []string{"ACK FLOOR", "END", "EXPIRED", "REMOVED", "FILTERED"},
	}
	for _, p := range info.Positions {
		t.Add(p.Topic, p.Partition, p.AckFloor, p.End, p.Pending, p.Retries, p.Lost,
			p.Expired, p.Filtered, p.Removed)
	}
	return a.Print(info, t)
}
