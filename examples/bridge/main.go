// Command bridge copies messages from NATS JetStream or RabbitMQ into a Waxwing topic, with their keys and headers.
//
// It copies one message at a time, and acknowledges it at the source only after Waxwing has stored it. On any
// error it exits, and the source redelivers that message to the next run, subject to the source's own limits.
// docs/guides/from-nats.md and docs/guides/from-rabbitmq.md show how to use it.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/waxwing-mq/waxwing/client"
)

const usage = `usage:
  bridge nats SUBJECT TOPIC      reads NATS_URL, NATS_CREDS, NATS_CA, NATS_CERT and NATS_KEY
  bridge rabbitmq QUEUE TOPIC    reads AMQP_URL`

// A source copies the messages of a subject or queue to a topic, until ctx ends.
type source func(ctx context.Context, waxwing *client.Client, from, topic string) error

var sources = map[string]source{"nats": copyFromNATS, "rabbitmq": copyFromRabbitMQ}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process at once.

	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bridge:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) != 3 || sources[args[0]] == nil {
		return errors.New(usage)
	}

	options, err := client.OptionsFromEnv()
	if err != nil {
		return err
	}
	waxwing, err := client.Dial(ctx, options)
	if err != nil {
		return err
	}

	err = sources[args[0]](ctx, waxwing, args[1], args[2])
	return errors.Join(err, waxwing.Close(context.WithoutCancel(ctx)))
}

// body never returns nil, because a nil body would be a tombstone, which deletes the key in a compacted topic.
func body(payload []byte) []byte {
	if payload == nil {
		return []byte{}
	}
	return payload
}
