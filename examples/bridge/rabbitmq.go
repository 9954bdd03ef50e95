package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/waxwing-mq/waxwing/client"
)

// copyFromRabbitMQ moves the messages of a queue. AMQP gives a message no reliable ID, so the one that is in progress
// during a crash can be stored twice.
func copyFromRabbitMQ(ctx context.Context, waxwing *client.Client, queue, topic string) error {
	url := os.Getenv("AMQP_URL")
	if url == "" {
		return errors.New("AMQP_URL is not set; set it to the address of RabbitMQ, such as amqp://localhost:5672")
	}
	conn, err := amqp.Dial(url)
	if err != nil {
		return fmt.Errorf("connect to RabbitMQ: %w", err)
	}
	defer func() { _ = conn.Close() }() // After a failure, RabbitMQ requeues the unacknowledged message anyway.

	channel, err := conn.Channel()
	if err != nil {
		return fmt.Errorf("open a channel: %w", err)
	}
	defer func() { _ = channel.Close() }() // This waits until RabbitMQ has processed the last acknowledgement.
	closed := channel.NotifyClose(make(chan *amqp.Error, 1))

	if err := channel.Qos(1, 0, false); err != nil {
		return fmt.Errorf("set the prefetch count: %w", err)
	}
	const exclusive = true // Another consumer would take messages away from the bridge, or reorder them.
	deliveries, err := channel.ConsumeWithContext(ctx, queue, "waxwing-bridge", false, exclusive, false, false, nil)
	if err != nil {
		return fmt.Errorf("consume queue %s: %w", queue, err)
	}

	for delivery := range deliveries {
		// A signal lets the current message finish, so that an orderly stop causes no duplicate.
		if err := copyAMQPMessage(context.WithoutCancel(ctx), waxwing, &delivery, topic); err != nil {
			return fmt.Errorf("copy the first message of queue %s: %w", queue, err)
		}
	}

	if ctx.Err() != nil {
		return nil
	}
	select {
	case cause := <-closed:
		return fmt.Errorf("consume queue %s: %w", queue, cause)
	default:
		return fmt.Errorf("consume queue %s: RabbitMQ canceled the consumer; check that the queue exists", queue)
	}
}

func copyAMQPMessage(ctx context.Context, waxwing *client.Client, delivery *amqp.Delivery, topic string) error {
	record := client.Record{Body: body(delivery.Body), EventTime: delivery.Timestamp}
	if delivery.RoutingKey != "" {
		record.Key = []byte(delivery.RoutingKey)
	}

	for _, name := range slices.Sorted(maps.Keys(delivery.Headers)) {
		value, err := headerValue(delivery.Headers[name])
		if err != nil {
			return fmt.Errorf("convert header %q: %w", name, err)
		}
		record.Headers.Add(name, value)
	}

	properties := amqpProperties(delivery)
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if properties[name] != "" {
			record.Headers.Add(name, []byte(properties[name]))
		}
	}

	if _, err := waxwing.Publish(ctx, topic, record); err != nil {
		return err
	}
	return delivery.Ack(false)
}

// amqpProperties returns the properties of a message by header name. A property that is not set is empty.
func amqpProperties(delivery *amqp.Delivery) map[string]string {
	properties := map[string]string{
		"content-type":        delivery.ContentType,
		"content-encoding":    delivery.ContentEncoding,
		"amqp-app-id":         delivery.AppId,
		"amqp-correlation-id": delivery.CorrelationId,
		"amqp-exchange":       delivery.Exchange,
		"amqp-expiration":     delivery.Expiration,
		"amqp-message-id":     delivery.MessageId,
		"amqp-reply-to":       delivery.ReplyTo,
		"amqp-type":           delivery.Type,
		"amqp-user-id":        delivery.UserId,
	}
	if delivery.Priority != 0 {
		properties["amqp-priority"] = strconv.Itoa(int(delivery.Priority))
	}
	return properties
}

// headerValue keeps strings and bytes as they are. Waxwing's headers have no types, so other values become JSON.
func headerValue(value any) ([]byte, error) {
	switch value := value.(type) {
	case string:
		return []byte(value), nil
	case []byte:
		return value, nil
	default:
		return json.Marshal(value)
	}
}
