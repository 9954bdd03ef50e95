package pubsub

import (
	"cmp"
	"context"
	"fmt"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// isAtomic says whether the records are one atomic publish.
func (o *pubOptions) isAtomic() bool { return o.atomic || o.expect >= 0 }

// checkAtomic checks the flags of an atomic publish.
func (o *pubOptions) checkAtomic() error {
	switch {
	case o.atomic && (o.lines || o.rate > 0):
		return cli.UsageError("pub: --atomic reads JSON lines and publishes them at once; omit --lines and --rate")
	case o.expect >= 0 && (o.stream() || o.count > 1):
		return cli.UsageError("pub: --expect-offset needs a single record; with --atomic, set expect_offset in each line")
	case o.topic == "" && !o.atomic:
		return cli.UsageError("pub: name a topic")
	}
	return nil
}

// publishAtomic reads the whole input, and publishes it in one request: either all records are stored, or none.
func publishAtomic(ctx context.Context, a *cli.App, c *client.Client, o *pubOptions, in *input,
	progress *cli.Progress) error {
	var records []client.AtomicRecord
	limits := c.Welcome().Limits
	limit := limits.AtomicBytes()

	var encoded []byte
	for bytes := 0; ; {
		item, err := in.next(ctx)
		if err != nil {
			return err
		}
		if item == nil {
			break
		}

		r := client.AtomicRecord{Topic: cmp.Or(item.topic, o.topic), Record: item.record, Options: item.options()}
		if r.Topic == "" {
			return cli.UsageError("pub: line %d has no topic; add one to the line, or name a topic for all lines",
				item.number)
		}

		if _, err := topic.ParseName(r.Topic); err != nil {
			return cli.UsageError("pub: line %d: topic: %.200s", item.number, err)
		}

		records = append(records, r)
		if uint64(len(records)) > limits.BatchRecords {
			return cli.UsageError("pub: --atomic takes at most %d records; nothing was sent; send fewer records at once",
				limits.BatchRecords)
		}

		encoded = batch.AppendRecord(encoded[:0], (*batch.Record)(&r.Record))
		bytes += len(encoded)
		if bytes > limit && o.atomic {
			return cli.UsageError("pub: together the records exceed %d bytes; nothing was sent, because that is the "+
				"broker's limit for one atomic publish; send fewer records at once", limit)
		}
	}

	if len(records) == 0 {
		return cli.UsageError("pub: the input is empty, so there is nothing to publish")
	}

	acks, err := c.PublishAtomic(ctx, records...)
	progress.Stop()
	if err != nil {
		return err
	}

	if a.Flags.Output != "json" {
		a.Infof("%d acknowledged", len(acks))
		return nil
	}

	for i := range acks {
		if err := printAck(a, &acks[i]); err != nil {
			return err
		}
	}
	return nil
}

func printAck(a *cli.App, ack *client.Ack) error {
	_, err := fmt.Fprintf(a.Stdout, "{\"topic\":%q,\"partition\":%d,\"offset\":%d,\"duplicate\":%t}\n", ack.Topic,
		ack.Partition, ack.Offset, ack.Duplicate)
	return err
}
