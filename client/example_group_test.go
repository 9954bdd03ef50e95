package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// A service consumes in a group. Start it several times, and the instances share the records.
func Example() {
	options, stopBroker := devBroker() // in production: client.OptionsFromEnv
	defer stopBroker()
	ctx := context.Background()
	c, err := client.Dial(ctx, options)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	if _, _, err := c.Topics().CreateIfMissing(ctx, "orders", client.TopicSpec{}); err != nil {
		log.Fatal(err)
	}
	spec := client.GroupSpec{Topics: []string{"orders"}}
	if _, _, err := c.Groups().CreateIfMissing(ctx, "billing", spec, client.Earliest()); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Publish(ctx, "orders", client.Record{Body: []byte("3 apples")}); err != nil {
		log.Fatal(err)
	}

	running, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	err = c.Consume(running, "billing", client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
		fmt.Printf("%s from %s\n", d.Body, d.Publisher)
		stop()     // only to end the example
		return nil // acknowledges the record
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output: 3 apples from spiffe://dev.waxwing.local/client/me
}

// A failure does not end Consume. The record returns after the backoff, and becomes a dead letter with the last error
// after MaxDeliver deliveries. OnError sees each failure.
func ExampleClient_Consume() {
	options, stopBroker := devBroker() // in production: client.OptionsFromEnv
	defer stopBroker()
	ctx := context.Background()
	c, err := client.Dial(ctx, options)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	if _, _, err := c.Topics().CreateIfMissing(ctx, "orders", client.TopicSpec{}); err != nil {
		log.Fatal(err)
	}
	spec := client.GroupSpec{Topics: []string{"orders"}, MaxDeliver: 5, DeadLetter: "orders.dead",
		Backoff: []time.Duration{10 * time.Millisecond, time.Second, time.Minute}}
	if _, _, err := c.Groups().CreateIfMissing(ctx, "billing", spec, client.Earliest()); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Publish(ctx, "orders", client.Record{Body: []byte("3 apples")}); err != nil {
		log.Fatal(err)
	}

	running, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	consume := client.ConsumeOptions{OnError: func(d *client.Delivery, err error) error {
		fmt.Printf("attempt %d: %v\n", d.Attempt, err)
		return nil // continue
	}}
	err = c.Consume(running, "billing", consume, func(_ context.Context, d *client.Delivery) error {
		if d.Attempt == 1 {
			return errors.New("the database is busy")
		}
		fmt.Printf("attempt %d: %s\n", d.Attempt, d.Body)
		stop()     // only to end the example
		return nil // acknowledges the record
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output:
	// attempt 1: the database is busy
	// attempt 2: 3 apples
}

// A Consumer lets the program fetch many records at once, and settle each one itself.
func ExampleClient_OpenConsumer() {
	options, stopBroker := devBroker() // in production: client.OptionsFromEnv
	defer stopBroker()
	ctx := context.Background()
	c, err := client.Dial(ctx, options)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	if _, _, err := c.Topics().CreateIfMissing(ctx, "orders", client.TopicSpec{}); err != nil {
		log.Fatal(err)
	}
	spec := client.GroupSpec{Topics: []string{"orders"}}
	if _, _, err := c.Groups().CreateIfMissing(ctx, "billing", spec, client.Earliest()); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Publish(ctx, "orders", client.Record{Body: []byte("3 apples")}); err != nil {
		log.Fatal(err)
	}

	consumer, err := c.OpenConsumer(ctx, "billing", client.ConsumeOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	deliveries, err := consumer.Fetch(ctx, 100, time.Hour)
	if err != nil {
		log.Fatal(err)
	}
	for _, d := range deliveries {
		fmt.Printf("%s\n", d.Body)
		d.Ack() // or Nack, NackWith, Term
	}
	if err := consumer.Flush(ctx); err != nil { // waits until the acks are durable
		log.Fatal(err)
	}
	// Output: 3 apples
}
