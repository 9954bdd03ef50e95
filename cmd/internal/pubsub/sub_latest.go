package pubsub

import (
	"context"
	"errors"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// errEnough ends sub --latest-by-key after -n records.
var errEnough = errors.New("enough records")

// printLatest prints the latest record of each key, and then every new record.
func printLatest(ctx context.Context, a *cli.App, c *client.Client, o *SubOptions) error {
	ctx, cancel, idle := o.withIdleTimer(ctx)
	defer cancel(nil)

	p := NewPrinter(a, o.Headers)
	shown := 0
	defer p.Flush()

	// Nothing is printed while the client's table catches up, so that time must not count towards --wait.
	idle.Stop()
	err := followTable(ctx, a, c, o, idle, func(m *client.Message) {
		// The table may pass more records after -n is reached or printing has failed.
		if ctx.Err() != nil {
			return
		}

		idle.Stop()
		defer idle.restart()

		if err := p.Print(m); err != nil {
			cancel(err)
			return
		}

		shown++
		if shown == o.Count {
			cancel(errEnough)
		}
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return finalError(ctx, c, err, shown)
}

// followTable passes records to show until ctx or the table ends. With --stop-at-end it passes only the current ones.
func followTable(ctx context.Context, a *cli.App, c *client.Client, o *SubOptions, idle *idleTimer,
	show func(*client.Message)) error {
	var options client.TableOptions
	if !o.StopAtEnd {
		options.OnChange = show
	}

	table, err := c.OpenTable(ctx, o.Topics[0], options)
	if err != nil {
		return err
	}
	defer table.Close()

	if o.StopAtEnd {
		for _, m := range table.Snapshot() {
			show(m)
		}
		return context.Cause(ctx)
	}

	a.Infof("caught up with %s; new records follow", o.Topics[0])
	idle.restart()
	select {
	case <-table.Done():
		return table.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
