package pubsub

import (
	"context"
	"encoding/hex"
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// NewReqCommand returns `waxwing req`. It builds its record as pub does, and so shares pubOptions.
func NewReqCommand(a *cli.App) *cobra.Command {
	var o pubOptions
	c := &cobra.Command{
		Use:   "req TOPIC [BODY]",
		Short: "Send a request and print the response",
		Long: `Send a request to a topic and print the response body. To respond to requests, use 'waxwing reply'.

The request body is BODY, or standard input if BODY is omitted or '-'. The request is delivered at
most once, to one responder. It is not stored, and the topic does not have to exist. --timeout
limits how long the command waits for the response.

With -o json, the command also prints the response headers and the responder's identity.

The exit code is 3 if there is no responder, 6 if the response timed out, and 1 if the responder
reported an error.`,
		Example: `  waxwing req prices.eu tea
  waxwing req reports.daily -f query.json --timeout 1m -o json`,
		Args: cli.Args(cobra.RangeArgs(1, 2)),
		RunE: func(c *cobra.Command, args []string) error {
			o.topic, o.hasKey = args[0], c.Flags().Changed("record-key")
			return request(c.Context(), a, &o, args[1:])
		},
	}

	f := c.Flags()
	f.StringVarP(&o.file, "file", "f", "", "read the body from a file instead of standard input")
	f.StringVarP(&o.key, "record-key", "k", "", "key of the request")
	f.StringArrayVarP(&o.headers, "header", "H", nil, "header NAME=VALUE, repeatable")
	f.StringVar(&o.eventTime, "event-time", "", "when the event happened, such as 2026-12-24T18:00:00Z")
	return c
}

// request sends one request and prints the answer.
func request(ctx context.Context, a *cli.App, o *pubOptions, body []string) error {
	o.count, o.partition = 1, -1
	in, err := newInput(a, o, body)
	if err != nil {
		return err
	}
	defer in.close()

	item, err := in.next(ctx)
	if err != nil {
		return err
	}

	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		reply, err := c.Request(ctx, o.topic, item.record)
		if err != nil {
			return err
		}
		return printReply(a, reply)
	})
}

// printReply prints the body, or with -o json the whole answer.
func printReply(a *cli.App, r *client.Reply) error {
	if a.Flags.Output != "json" && a.Flags.Output != "jsonl" {
		_, err := a.Stdout.Write(r.Body)
		if err == nil && cli.IsTerminal(a.Stdout) {
			_, err = a.Stdout.Write([]byte("\n"))
		}
		return err
	}

	j := recordjson.Reply{Fields: recordjson.FieldsOf((*batch.Record)(&r.Record)), Responder: r.Responder,
		SPKI: hex.EncodeToString(r.ResponderSPKI[:]), Policy: r.PolicyVersion}
	e := json.NewEncoder(a.Stdout)
	e.SetEscapeHTML(false)
	return e.Encode(j)
}
