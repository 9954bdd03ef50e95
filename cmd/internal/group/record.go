package group

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
)

// NewRecordCommand returns `waxwing record`.
func NewRecordCommand(a *cli.App) *cobra.Command {
	retry := newRecordChange(a, recordAction{done: "due now", one: (*client.Groups).Retry, all: (*client.Groups).RetryAll})
	retry.Use = "retry GROUP RECORD | retry GROUP --all"
	retry.Short = "Retry a record immediately, skipping its backoff delay"
	retry.Long = `End the delay of a record that failed or was postponed. This does not count as an attempt.
` + recordHelp

	setAside := newRecordChange(a,
		recordAction{done: "set aside", one: (*client.Groups).SetAside, all: (*client.Groups).SetAsideAll})
	setAside.Use = "set-aside GROUP RECORD | set-aside GROUP --all"
	setAside.Short = "Mark a waiting or retrying record as dead, so that the group skips it"
	setAside.Long = `Mark a record as dead in one group, unless a worker is processing it. To deliver the record again
later, use 'waxwing dlq replay'.
` + recordHelp

	return cli.CommandGroup("record", "Show a record's delivery status, retry it, or set it aside",
		newRecordStatus(a), retry, setAside)
}

const recordHelp = "RECORD is TOPIC/PARTITION@OFFSET, as printed by 'waxwing sub' and 'waxwing group show'."

var recordPattern = regexp.MustCompile(`^([^/]+)/(\d+)@(\d+)$`)

func parseRecord(text string) (client.RecordPosition, error) {
	if parts := recordPattern.FindStringSubmatch(text); parts != nil {
		partition, partitionErr := strconv.ParseUint(parts[2], 10, 32)
		offset, offsetErr := strconv.ParseInt(parts[3], 10, 64)
		if partitionErr == nil && offsetErr == nil {
			return client.RecordPosition{Topic: parts[1], Partition: uint32(partition), Offset: offset}, nil
		}
	}
	return client.RecordPosition{}, cli.UsageError("record %q: write TOPIC/PARTITION@OFFSET, such as orders/0@17", text)
}

func newRecordStatus(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "status RECORD", Short: "Show the state of a record in each group",
		Long: `Show whether a record is waiting, running, retrying, finished, dead or expired in each group, with its
attempts and its last error. To find a record, use 'waxwing sub' with -k, --header or --text.
` + recordHelp,
		Example: "  waxwing record status orders/0@17",
		Args:    cli.Args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			at, err := parseRecord(args[0])
			if err != nil {
				return err
			}

			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				status, err := c.Groups().RecordStatus(ctx, at)
				if err != nil {
					return err
				}
				return showRecordStatus(a, status)
			})
		}}
}

func showRecordStatus(a *cli.App, status *client.RecordStatus) error {
	if status.Groups == nil {
		status.Groups = []protocol.RecordInGroup{}
	}

	t := &cli.Table{Head: []string{"GROUP", "STATE", "ATTEMPTS", "TIME", "DETAIL"}}
	for _, g := range status.Groups {
		detail := g.Detail
		if g.State == protocol.RecordRunning {
			detail = fmt.Sprintf("with %s at %s", cli.OrDash(g.Identity), cmp.Or(g.Address, "an unknown address"))
		}

		// A group forgets the attempts of a record once that is finished.
		attempts := fmt.Sprint(g.Attempts)
		if g.State == protocol.RecordFinished || g.State == protocol.RecordSettled {
			attempts = "-"
		}
		t.Add(g.Group, string(g.State), attempts, cli.FormatTime(g.Time), cli.OrDash(detail))
	}
	if err := a.Print(status, t); err != nil || a.Flags.Output == "json" {
		return err
	}

	// An error can have many lines, so it does not fit into the table.
	for _, g := range status.Groups {
		if g.Error != "" {
			a.Infof("last error in %s:\n  %s", g.Group, strings.ReplaceAll(strings.TrimSpace(g.Error), "\n", "\n  "))
		}
	}

	switch {
	case len(status.Groups) == 0:
		a.Infof("no group that you may see consumes this topic")
	case status.More:
		a.Warnf("note: only the first %d groups are listed", len(status.Groups))
	}
	return nil
}

// recordAction is what retry or set-aside does with one record, and with all retries.
type recordAction struct {
	done string
	one  func(*client.Groups, context.Context, string, client.RecordPosition) error
	all  func(*client.Groups, context.Context, string) (uint64, error)
}

func newRecordChange(a *cli.App, action recordAction) *cobra.Command {
	var all bool
	c := &cobra.Command{Args: cli.Args(cobra.RangeArgs(1, 2)),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if all == (len(args) == 2) {
				return cli.UsageError("record %s: name a group, and either one record or --all", cmd.Name())
			}

			var at client.RecordPosition
			if !all {
				if at, err = parseRecord(args[1]); err != nil {
					return err
				}
			}

			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) (err error) {
				count := uint64(1)
				if all {
					count, err = action.all(c.Groups(), ctx, args[0])
				} else {
					err = action.one(c.Groups(), ctx, args[0], at)
				}
				if err != nil {
					return err
				}

				if a.Flags.Output == "json" {
					return a.PrintJSON(map[string]uint64{"count": count})
				}
				a.Infof("records %s: %d", action.done, count)
				return nil
			})
		}}

	c.Flags().BoolVar(&all, "all", false, "apply to all failed records in the group that are waiting for a retry")
	return c
}
