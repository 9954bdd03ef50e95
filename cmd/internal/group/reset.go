package group

import (
	"context"
	"math"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
)

// newGroupReset returns `waxwing group reset`.
func newGroupReset(a *cli.App) *cobra.Command {
	var to, topic string
	var partition int
	var dry bool
	c := &cobra.Command{Use: "reset GROUP --to POSITION",
		Short: "Reset a group's offsets to replay or skip records",
		Args:  cli.Args(cobra.ExactArgs(1)),
		Long: `Move a consumer group backward or forward to another position. The command prints how many records
will be redelivered or skipped, and prompts for confirmation. Members do not need to be restarted,
except in a Kafka group, whose consumers must be stopped first.

A queue deletes skipped records, and does not redeliver records that all groups have finished.

--to accepts earliest, latest, an OFFSET (with --topic and --partition), a relative time such as
-1h, or a timestamp such as 2026-11-24T10:00:00Z.`,
		Example: `  waxwing group reset orders.billing --to -1h --dry-run
  waxwing group reset orders.billing --to 4711 --topic orders.eu --partition 0 -y`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if to == "" {
				return cli.UsageError("group reset: give the new position with --to")
			}

			start, err := pubsub.ParseStart("--to", to)
			if err != nil {
				return err
			}

			// Partition 0 exists, so only an absent flag selects all partitions.
			where := client.GroupReset{To: start, Topic: topic}
			if cmd.Flags().Changed("partition") {
				if partition < 0 || partition > math.MaxInt32 {
					return cli.UsageError("--partition %d: partitions are numbered from 0", partition)
				}
				n := uint32(partition)
				where.Partition = &n
			}

			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				return reset(ctx, a, c, args[0], where, dry)
			})
		}}

	p := c.Flags()
	p.StringVar(&to, "to", "", "new position: earliest, latest, OFFSET, -1h or a timestamp")
	p.StringVar(&topic, "topic", "", "only this topic (default: all topics of the group)")
	p.IntVar(&partition, "partition", 0, "only this partition (default: all)")
	p.BoolVar(&dry, "dry-run", false, "print the plan without changing anything")
	return c
}

// reset prints the plan, asks for confirmation and applies it.
func reset(ctx context.Context, a *cli.App, c *client.Client, name string, to client.GroupReset, dry bool) error {
	plan, err := c.Groups().PlanReset(ctx, name, to)
	if err != nil {
		return err
	}
	if plan.Kafka {
		a.Infof("%s is a Kafka group: a reset sets its committed offsets, and its consumers must be stopped", name)
	}

	a.ShowPreview(plan.Lines)
	if dry {
		return showMoves(a, plan.Moves)
	}

	if len(plan.Lines) == 0 {
		a.ShowStakes("The broker is too old to describe this reset. A queue deletes skipped records; see --dry-run.")
	}
	if err := a.Confirm("Reset group " + name + "?"); err != nil {
		return err
	}

	moves, err := c.Groups().Reset(ctx, plan)
	if err != nil {
		return err
	}
	return showMoves(a, moves)
}

func showMoves(a *cli.App, moves []client.ResetMove) error {
	t := &cli.Table{
		Head:     []string{"TOPIC", "PARTITION", "FROM", "TO", "AGAIN", "SKIPPED"},
		Optional: []string{"FROM"},
	}
	for _, r := range moves {
		t.Add(r.Topic, r.Partition, r.From, r.To, r.Again, r.Skipped)
	}
	return a.Print(moves, t)
}
