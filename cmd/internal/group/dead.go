package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// NewDeadCommand returns `waxwing dlq`.
func NewDeadCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("dlq", "List, replay and purge a consumer group's dead records (dead-letter queue)",
		newDeadList(a), newDeadPeek(a), newDeadReplay(a), newDeadPurge(a))
}

// deadFilter selects dead records.
type deadFilter struct {
	topic     string
	partition int
	offset    int64
	count     int

	// These fields say how the last iteration has ended.
	hidden error // wraps client.ErrHidden if the caller may not see all records
	cut    bool  // It has stopped after count records.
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
			{"partition", "-1"}, {"offset", "-1"}, {"count", "0"},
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

// apply yields the records that the filter selects.
func (f *deadFilter) apply(all iter.Seq2[*client.DeadRecord, error]) iter.Seq2[*client.DeadRecord, error] {
	return func(yield func(*client.DeadRecord, error) bool) {
		n := 0
		for r, err := range all {
			switch {
			case errors.Is(err, client.ErrHidden):
				f.hidden = err
				return
			case err != nil:
				yield(nil, err)
				return
			case f.topic != "" && f.topic != r.Topic, f.partition >= 0 && f.partition != int(r.Partition),
				f.offset >= 0 && f.offset != r.Offset:
				continue
			}

			n++
			f.cut = n == f.count
			if !yield(r, nil) || f.cut {
				return
			}
		}
	}
}

// checkComplete returns an error if the filter may select records that the caller may not see.
func (f *deadFilter) checkComplete(ctx context.Context, c *client.Client, group string) error {
	if f.hidden == nil {
		return nil
	}

	incomplete := &cli.ExitError{Code: cli.ExitDenied, Err: fmt.Errorf("%w; those are left out; you need the permission "+
		"consume on the group's dead-letter topic, and on all its topics or the one in --topic", f.hidden)}
	if f.topic == "" {
		return incomplete
	}

	info, err := c.Groups().Get(ctx, group)
	if err != nil {
		return err
	}

	for _, name := range []string{f.topic, cmp.Or(info.DeadLetter, f.topic)} {
		decision, err := admin.New(c).Policy().Explain(ctx, "", policy.Consume.String(), name)
		if err != nil {
			return err
		}
		if !decision.Allow {
			return incomplete
		}
	}

	return nil
}

func newDeadList(a *cli.App) *cobra.Command {
	var f deadFilter
	c := &cobra.Command{Use: "ls GROUP", Short: "List a group's dead records",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			records, err := client.Collect(f.apply(c.Groups().DeadRecords(ctx, args[0])))
			if err != nil {
				return err
			}

			rows := []protocol.DeadRecord{}
			for _, r := range records {
				rows = append(rows, r.DeadRecord)
			}

			incomplete := f.checkComplete(ctx, c, args[0])
			switch {
			case incomplete != nil:
				a.Infof("the list is incomplete; dead records that you may see: %d", len(rows))
			case f.cut:
				a.Infof("the first %d dead records", len(rows))
			default:
				a.Infof("%d dead records", len(rows))
			}

			t := &cli.Table{
				Head: []string{"TOPIC", "PARTITION", "OFFSET", "ATTEMPTS", "DIED", "REASON",
					"PUBLISHER", "DEAD LETTER"},
				Optional: []string{"ATTEMPTS", "DIED", "PUBLISHER", "DEAD LETTER"},
			}
			for _, r := range rows {
				t.Add(r.Topic, r.Partition, r.Offset, r.Attempts, cli.FormatTime(r.Died), r.Reason, r.Publisher,
					cli.OrDash(r.DeadLetterTopic))
			}
			return cmp.Or(a.Print(rows, t), incomplete)
		})}

	f.addFlags(c)
	return c
}

func newDeadPeek(a *cli.App) *cobra.Command {
	var f deadFilter
	c := &cobra.Command{Use: "peek GROUP", Short: "Print a group's dead records, including their bodies",
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			p := pubsub.NewPrinter(a, true)
			defer p.Flush()

			for r, err := range f.apply(c.Groups().PeekDeadRecords(ctx, args[0])) {
				if err != nil {
					return err
				}
				if r.Published.IsZero() {
					a.Infof("%s/%d@%d is gone: it was compacted away or has expired", r.Topic, r.Partition, r.Offset)
				} else if err := printDead(p, r); err != nil {
					return err
				}
			}

			return f.checkComplete(ctx, c, args[0])
		})}

	f.addFlags(c)
	return c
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
	case "raw", "body":
		return p.Print(m)
	}

	fmt.Fprintf(p.Out, "dead since %s after %d deliveries: %s\n", cli.FormatTime(r.Died), r.Attempts,
		cli.Printable(strings.TrimSpace(r.Reason)))
	return p.Pretty(m)
}
