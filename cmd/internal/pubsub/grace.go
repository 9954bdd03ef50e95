package pubsub

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/shell"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// runWithGrace runs the command of --exec. It stops the command as soon as work ends, or once the grace period after
// the end of ctx is over.
func runWithGrace(ctx, work context.Context, a *cli.App, grace time.Duration, command *shell.Command) error {
	work, interrupt := context.WithCancel(work)
	defer interrupt()

	cancelGrace := context.AfterFunc(ctx, func() {
		if cli.IsTerminal(a.Stderr) {
			a.Infof("waiting up to %v for a running command; press Ctrl-C again to kill it", grace)
		}
		tick.Pause(work, grace)
		interrupt()
	})
	defer cancelGrace()

	return command.Run(work)
}
