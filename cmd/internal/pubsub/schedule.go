package pubsub

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// scheduled says whether delivery is delayed.
func (o *pubOptions) scheduled() bool { return o.delay != "" || o.at != "" }

// when reads --delay or --at.
func (o *pubOptions) when() (client.When, error) {
	switch {
	case o.isAtomic():
		return client.When{}, cli.UsageError("pub: --delay and --at do not work with --atomic or --expect-offset")
	case o.delay != "" && o.at != "":
		return client.When{}, cli.UsageError("pub: give --delay or --at, not both")
	case o.delay != "":
		d, err := units.ParseDuration(o.delay)
		if err != nil || d < 0 {
			return client.When{}, cli.UsageError("pub: --delay %q: give a duration such as 30s, 10m or 7d", o.delay)
		}
		return client.Delay(d), nil
	}

	// The broker counts a distance by its own clock, as it does for --delay.
	if d, err := units.ParseDistance(o.at, units.Future); err == nil {
		return client.Delay(max(d, 0)), nil
	}

	t, err := cli.ParseTime("--at", o.at, units.Future)
	return client.DueAt(t), err
}

// publishScheduled schedules the records one by one. It stops at the first failure, and the earlier records stay
// scheduled.
func publishScheduled(ctx context.Context, a *cli.App, c *client.Client, o *pubOptions, in *input,
	progress *cli.Progress) error {
	when, err := o.when()
	if err != nil {
		return err
	}

	limiter := o.limiter()
	for last := 0; ; {
		item, err := in.next(ctx)
		if item != nil {
			err = limiter.Wait(ctx)
		}
		if err != nil {
			return &cli.UnfinishedError{Err: err, Summary: o.notSent(last + 1)}
		}
		if item == nil {
			return nil
		}
		last = item.number

		s, err := c.Schedule(ctx, o.topic, item.record, when, item.options()...)
		if err != nil {
			summary := fmt.Sprintf("%s %d was not acknowledged; any input after it was not sent", o.unit(), item.number)
			return &cli.UnfinishedError{Err: err, Summary: summary}
		}

		s.Due = s.Due.UTC()
		if a.Flags.Output != "json" {
			progress.Infof("scheduled as %d for %s", s.ID, s.Due.Format(time.RFC3339))
		} else if err := json.NewEncoder(a.Stdout).Encode(s); err != nil {
			return err
		}
	}
}

// NewScheduleCommand returns `waxwing schedule`.
func NewScheduleCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("schedule", "List and cancel scheduled records (pub --delay, --at)", newScheduleList(a),
		newScheduleCancel(a))
}

func newScheduleList(a *cli.App) *cobra.Command {
	all := false
	c := &cobra.Command{Use: "ls", Short: "List your scheduled records in publish order",
		Args: cli.Args(cobra.NoArgs),
		Long: `List your scheduled records in publish order. If a record could not be delivered when it was due,
the HELD column shows the reason, and the broker retries the delivery.`,
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list := []client.Scheduled{}
			t := &cli.Table{
				Head:     []string{"ID", "TOPIC", "DUE", "PUBLISHER", "HELD"},
				Optional: []string{"HELD", "PUBLISHER"},
			}
			for s, err := range c.Schedules(ctx, client.SchedulesOptions{All: all}) {
				if err != nil {
					return err
				}
				list = append(list, s)
				t.Add(s.ID, s.Topic, s.Due.Format(time.RFC3339), s.Publisher, s.Postponed)
			}
			return a.Print(list, t)
		})}

	c.Flags().BoolVar(&all, "all", false, "list the records of all publishers (requires the 'admin' permission)")
	return c
}

func newScheduleCancel(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "cancel ID", Short: "Cancel a scheduled record (pub --delay, --at) before it is delivered",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := strconv.ParseUint(args[0], 10, 64)
			if err != nil {
				return cli.UsageError("schedule cancel %q: give an ID from 'waxwing schedule ls'", args[0])
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				return c.CancelScheduled(ctx, id)
			})
		}}
}
