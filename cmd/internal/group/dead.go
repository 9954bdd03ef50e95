package group

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// NewDeadCommand returns `waxwing dlq`.
func NewDeadCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("dlq", "List, replay and purge the dead records of a consumer group",
		newDeadList(a), newDeadPeek(a), newDeadReplay(a), newDeadPurge(a))
}

// deadFilter selects dead records.
type deadFilter struct {
	topic     string
	partition int
	offset    int64
	count     int
}

// addFlags adds the filter's flags to c, with a check of their values. The check is stricter for replay and purge,
// which change the selected records.
func (f *deadFilter) addFlags(c *cobra.Command) {
	p := c.Flags()
	p.StringVar(&f.topic, "topic", "", "only records that the group consumed from this topic")
	p.IntVar(&f.partition, "partition", -1, "only records of this partition")
	p.Int64Var(&f.offset, "offset", -1, "only the record with this offset")
	p.IntVarP(&f.count, "count", "n", 0, "at most `N` records")

	// -1 stands for a flag that was not given, and the help must not offer it. A default of "0" is not shown.
	p.Lookup("partition").DefValue = "0"
	p.Lookup("offset").DefValue = "0"

	c.PreRunE = func(c *cobra.Command, _ []string) error {
		// A negative value would select every record.
		if f.partition < -1 || f.offset < -1 || f.count < 0 {
			return cli.UsageError("dlq %s: --partition, --offset and -n must not be negative", c.Name())
		}
		if c.Name() == "ls" || c.Name() == "peek" {
			return nil
		}

		// These values mean "no filter". A script may pass them when its search has found nothing, and it does not mean to
		// change every record.
		for _, unset := range []struct{ flag, value string }{
			{"topic", ""}, {"partition", "-1"}, {"offset", "-1"}, {"count", "0"},
		} {
			flag := p.Lookup(unset.flag)
			if flag.Changed && flag.Value.String() == unset.value {
				return cli.UsageError("dlq %s: --%s %q selects no record; give another value, or omit the flag",
					c.Name(), unset.flag, unset.value)
			}
		}
		return nil
	}
}

// apply yields the records that the filter selects. If the caller lacks the right to see some, it prints a note.
func (f *deadFilter) apply(a *cli.App, all iter.Seq2[*client.DeadRecord, error]) iter.Seq2[*client.DeadRecord, error] {
	return func(yield func(*client.DeadRecord, error) bool) {
		n := 0
		for r, err := range all {
			switch {
			case errors.Is(err, client.ErrHidden):
				a.Warnf("note: %v", err)
				return
			case err != nil:
				yield(nil, err)
				return
			case f.topic != "" && f.topic != r.Topic, f.partition >= 0 && f.partition != int(r.Partition),
				f.offset >= 0 && f.offset != r.Offset:
				continue
			}

			n++
			if !yield(r, nil) || n == f.count {
				return
			}
		}
	}
}

// collect reads all selected records into a list, so that a command does not act on records that die while it runs.
func (f *deadFilter) collect(ctx context.Context, a *cli.App, c *client.Client,
	group string) (list []*client.DeadRecord, err error) {
	for r, err := range f.apply(a, c.Groups().DeadRecords(ctx, group)) {
		if err != nil {
			return nil, err
		}
		list = append(list, r)
	}
	return list, nil
}

func newDeadList(a *cli.App) *cobra.Command {
	var f deadFilter
	c := &cobra.Command{Use: "ls GROUP", Short: "List the dead records of a group", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			records, err := f.collect(ctx, a, c, args[0])
			if err != nil {
				return err
			}

			rows := []protocol.DeadRecord{}
			for _, r := range records {
				rows = append(rows, r.DeadRecord)
			}

			a.Infof("%d dead records", len(rows))
			t := &cli.Table{Head: []string{"TOPIC", "PARTITION", "OFFSET", "ATTEMPTS", "DIED", "REASON",
				"PUBLISHER", "DEAD LETTER"}}
			for _, r := range rows {
				t.Add(r.Topic, r.Partition, r.Offset, r.Attempts, cli.FormatTime(r.Died), r.Reason, r.Publisher,
					cli.OrDash(r.DeadLetterTopic))
			}
			return a.Print(rows, t)
		})}

	f.addFlags(c)
	return c
}

func newDeadPeek(a *cli.App) *cobra.Command {
	var f deadFilter
	c := &cobra.Command{Use: "peek GROUP", Short: "Print the dead records of a group with their bodies",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			p := pubsub.NewPrinter(a, true)
			defer p.Flush()

			for r, err := range f.apply(a, c.Groups().PeekDeadRecords(ctx, args[0])) {
				if err != nil {
					return err
				}
				if r.Published.IsZero() {
					a.Infof("%s/%d@%d is gone: it was compacted away or has expired", r.Topic, r.Partition, r.Offset)
				} else if err := printDead(p, r); err != nil {
					return err
				}
			}

			return nil
		})}

	f.addFlags(c)
	return c
}

func newDeadReplay(a *cli.App) *cobra.Command {
	var f deadFilter
	c := &cobra.Command{Use: "replay GROUP", Short: "Deliver dead records again, only to this group",
		Args: cli.Args(cobra.ExactArgs(1)),
		Long: `Deliver dead records again. Only this group gets them: they are not published again. Their
deliveries are counted from 1.

A record that is no longer in its topic cannot be replayed. If it has a dead letter, that is kept.`,
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			records, err := f.collect(ctx, a, c, args[0])
			if err != nil {
				return err
			}

			n, err := c.Groups().Replay(ctx, args[0], records...)
			if gone := uint64(len(records)) - n; err == nil && gone > 0 {
				a.Warnf("%d records were not replayed: they are no longer in their topic, or were replayed already",
					gone)
			}
			return errors.Join(printCount(a, "replayed", n), err)
		})}

	f.addFlags(c)
	return c
}

func newDeadPurge(a *cli.App) *cobra.Command {
	var f deadFilter
	c := &cobra.Command{Use: "purge GROUP",
		Short: "Remove records from the list of dead records, and delete their dead letters",
		Args:  cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			records, err := f.collect(ctx, a, c, args[0])
			if err != nil {
				return err
			}

			if err := a.Confirm(fmt.Sprintf("Purge %d dead records of group %s? This cannot be undone.",
				len(records),
				args[0])); err != nil {
				return err
			}

			n, err := c.Groups().Purge(ctx, args[0], records...)
			return errors.Join(printCount(a, "purged", n), err)
		})}

	f.addFlags(c)
	return c
}

// printCount prints how many records were handled.
func printCount(a *cli.App, what string, n uint64) error {
	t := &cli.Table{}
	t.Add(what, n)
	return a.Print(map[string]uint64{what: n}, t)
}

// printDead prints a dead record with its body.
func printDead(p *pubsub.Printer, r *client.DeadRecord) error {
	m := &client.Message{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Time: r.Published,
		Publisher: r.Publisher, Record: r.Record}
	switch p.Form {
	case "json", "jsonl":
		return p.JSON.Encode(struct {
			protocol.DeadRecord
			recordjson.Fields
		}{r.DeadRecord, recordjson.FieldsOf((*batch.Record)(&r.Record))})
	case "raw":
		return p.Print(m)
	}

	fmt.Fprintf(p.Out, "dead since %s after %d deliveries: %s\n", cli.FormatTime(r.Died), r.Attempts,
		cli.Printable(strings.TrimSpace(r.Reason)))
	return p.Pretty(m)
}
