package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/waxwing-mq/waxwing/client"
)

// copyFromNATS copies the messages that match a subject filter. A durable JetStream consumer stores its position.
func copyFromNATS(ctx context.Context, waxwing *client.Client, filter, topic string) error {
	conn, err := nats.Connect(os.Getenv("NATS_URL"), natsOptions()...)
	if err != nil {
		return fmt.Errorf("connect to NATS: %w", err)
	}
	defer conn.Close()

	consumer, err := durableConsumer(ctx, conn, filter, topic)
	if err != nil {
		return err
	}
	messages, err := consumer.Messages()
	if err != nil {
		return fmt.Errorf("consume %s: %w", filter, err)
	}
	defer messages.Stop()
	context.AfterFunc(ctx, messages.Drain)

	for {
		message, err := messages.Next()
		if err != nil && ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("consume %s: %w", filter, err)
		}

		// A signal lets the current message finish, so that an orderly stop causes no redelivery.
		if err := copyNATSMessage(context.WithoutCancel(ctx), waxwing, message, filter, topic); err != nil {
			return err
		}
	}
}

// natsOptions reads the same variables as the nats CLI.
func natsOptions() []nats.Option {
	options := []nats.Option{nats.MaxReconnects(-1)}
	if file := os.Getenv("NATS_CREDS"); file != "" {
		options = append(options, nats.UserCredentials(file))
	}
	if file := os.Getenv("NATS_CA"); file != "" {
		options = append(options, nats.RootCAs(file))
	}
	if file := os.Getenv("NATS_CERT"); file != "" {
		options = append(options, nats.ClientCert(file, os.Getenv("NATS_KEY")))
	}
	return options
}

// durableConsumer opens the bridge's consumer, which is named after the topic. It fails if that consumer exists with
// another filter, because changing the filter would skip the earlier messages of the new subjects.
func durableConsumer(ctx context.Context, conn *nats.Conn, filter, topic string) (jetstream.Consumer, error) {
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, fmt.Errorf("open JetStream: %w", err)
	}
	stream, err := onlyStream(ctx, js, filter)
	if err != nil {
		return nil, fmt.Errorf("find the stream for %s: %w", filter, err)
	}

	config := jetstream.ConsumerConfig{
		Durable:       "waxwing-" + strings.ReplaceAll(topic, ".", "~"), // Consumer names cannot contain dots.
		FilterSubject: filter,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       5 * time.Second, // After a crash, the bridge resumes this much later.

		// With more, JetStream would deliver new messages before those that a crash left pending.
		MaxAckPending: 1,
	}
	consumer, err := js.CreateConsumer(ctx, stream, config)
	if err != nil {
		return nil, fmt.Errorf("create consumer %s on stream %s: %w", config.Durable, stream, err)
	}
	return consumer, nil
}

// onlyStream returns the stream that a filter matches. A consumer reads one stream, so several would lose messages.
func onlyStream(ctx context.Context, js jetstream.JetStream, filter string) (string, error) {
	list := js.StreamNames(ctx, jetstream.WithStreamListSubject(filter))
	var names []string
	for name := range list.Name() {
		names = append(names, name)
	}
	if err := list.Err(); err != nil {
		return "", err
	}

	if len(names) != 1 {
		return "", fmt.Errorf("the filter must match exactly one stream, but matches %q", names)
	}
	return names[0], nil
}

func copyNATSMessage(ctx context.Context, waxwing *client.Client, message jetstream.Msg, filter, topic string) error {
	meta, err := message.Metadata()
	if err != nil {
		return fmt.Errorf("read a message of %s: %w", message.Subject(), err)
	}

	record := client.Record{
		Key:       subjectKey(filter, message.Subject()),
		Body:      body(message.Data()),
		EventTime: meta.Timestamp,
	}
	// The names are sorted, because an idempotency key only matches an identical record.
	for _, name := range slices.Sorted(maps.Keys(message.Headers())) {
		for _, value := range message.Headers()[name] {
			record.Headers.Add(name, []byte(value))
		}
	}
	record.Headers.Set("nats-subject", message.Subject())

	// The timestamp distinguishes a stream from an earlier one with the same name and sequence numbers.
	id := fmt.Sprintf("%s/%s/%d/%d", meta.Stream, meta.Consumer, meta.Sequence.Stream, meta.Timestamp.UnixNano())
	if _, err := waxwing.Publish(ctx, topic, record, client.IdempotencyKey(id)); err != nil {
		return fmt.Errorf("copy message %d of stream %s: %w", meta.Sequence.Stream, meta.Stream, err)
	}

	if err := message.DoubleAck(ctx); err != nil {
		return fmt.Errorf("acknowledge message %d of stream %s: %w", meta.Sequence.Stream, meta.Stream, err)
	}
	return nil
}

// subjectKey returns the tokens of a subject that the filter's wildcards matched, or nil if it has no wildcards.
func subjectKey(filter, subject string) []byte {
	tokens := strings.Split(subject, ".")

	var matched []string
	for i, token := range strings.Split(filter, ".") {
		switch token {
		case "*":
			matched = append(matched, tokens[i])
		case ">":
			matched = append(matched, tokens[i:]...)
		}
	}

	if matched == nil {
		return nil
	}
	return []byte(strings.Join(matched, "."))
}
