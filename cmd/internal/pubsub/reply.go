package pubsub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/shell"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// replyOptions are the flags of reply.
type replyOptions struct {
	exec     string
	parallel int
	count    int
	grace    time.Duration
}

// NewReplyCommand returns `waxwing reply`.
func NewReplyCommand(a *cli.App) *cobra.Command {
	o := replyOptions{grace: client.DefaultConsumeGrace}
	c := &cobra.Command{
		Use:   "reply TOPIC [BODY]",
		Short: "Respond to requests on a topic or pattern",
		Long: `Respond to requests on a topic or pattern until interrupted. Requests are sent with 'waxwing req',
and each request is delivered to one responder. Requires the 'consume' permission on the topic.

With BODY, every response is that text. With --exec, a shell command runs for each request, and its
output is the response. With neither, the request is echoed back.

The --exec command receives the request body on standard input, and WAXWING_TOPIC and
WAXWING_PUBLISHER in its environment. If it fails, the requester receives an error that contains the
command's standard error output. After SIGTERM or Ctrl-C, running commands have the --grace period
to finish.`,
		Example: `  waxwing reply prices.eu 3.20
  waxwing reply 'reports.*' --exec './report.sh' --parallel 2`,
		Args: cli.Args(cobra.RangeArgs(1, 2)),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case o.exec != "" && len(args) > 1:
				return cli.UsageError("reply: give a body or --exec, not both")
			case o.exec == "" && c.Flags().Changed("grace"):
				return cli.UsageError("reply: --grace requires --exec")
			case o.parallel < 1 || o.count < 0:
				return cli.UsageError("reply: --parallel must be at least 1, and -n must not be negative")
			}
			return respond(c.Context(), a, &o, args)
		},
	}

	f := c.Flags()
	f.StringVar(&o.exec, "exec", "", "run this shell command for each request")
	f.Var((*units.Duration)(&o.grace), "grace",
		"with --exec: time that a running command has to finish after a stop signal")
	f.IntVar(&o.parallel, "parallel", 8, "maximum number of concurrent requests; further requests go to other responders")
	f.IntVarP(&o.count, "count", "n", 0, "stop after `N` requests (default: no limit)")
	return c
}

// respond answers requests until ctx ends or -n is reached. args are the topic and, optionally, a fixed answer.
func respond(ctx context.Context, a *cli.App, o *replyOptions, args []string) error {
	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		limit := int(c.Welcome().Limits.RecordBytes)
		enough := make(chan struct{})
		var answered atomic.Int64
		r, err := c.Respond(ctx, args[0], client.RespondOptions{Window: o.parallel},
			func(request context.Context, call *client.Call) (client.Record, error) {
				// Handlers run in parallel, but only one sees the count reach -n. Without -n, none does.
				if answered.Add(1) == int64(o.count) {
					defer close(enough)
				}

				switch {
				case o.exec != "":
					out, err := runFor(ctx, request, a, o, call, limit)
					return client.Record{Body: out}, err
				case len(args) > 1:
					return client.Record{Body: []byte(args[1])}, nil
				}
				return call.Record, nil
			})
		if err != nil {
			return err
		}

		a.Infof("responding to requests on %s", args[0])
		select {
		case <-enough:
		case <-r.Done():
			return r.Err()
		case <-ctx.Done():
		}
		return errors.Join(r.Close(), context.Cause(ctx))
	})
}

// errorBytesMax is how much of a command's standard error the requester gets.
const errorBytesMax = 4 << 10

// runFor runs the command for a request and returns its output. Output of more than limit bytes is an error.
func runFor(ctx, request context.Context, a *cli.App, o *replyOptions, call *client.Call, limit int) ([]byte, error) {
	out := limitedBuffer{limit: limit}
	stderr := limitedBuffer{limit: errorBytesMax}
	command := shell.Command{Line: o.exec, Stdin: bytes.NewReader(call.Body), Stdout: &out, Stderr: &stderr,
		Env: append(os.Environ(), "WAXWING_TOPIC="+call.Topic, "WAXWING_PUBLISHER="+call.Publisher)}

	err := runWithGrace(ctx, request, a, o.grace, &command)
	if text := strings.TrimSpace(stderr.text.String()); err != nil && text != "" {
		err = errors.New(text)
	}

	if out.overflowed {
		err = fmt.Errorf("the command printed more than %d bytes, the limit for a reply; make it print less", limit)
	}
	return append([]byte{}, out.text.Bytes()...), err // no output is an empty body, not a tombstone
}

// limitedBuffer keeps the first limit bytes. It discards the rest without an error, and notes that it did.
type limitedBuffer struct {
	text       bytes.Buffer
	limit      int
	overflowed bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	room := b.limit - b.text.Len()
	b.overflowed = b.overflowed || len(p) > room
	b.text.Write(p[:min(len(p), room)])
	return len(p), nil
}
