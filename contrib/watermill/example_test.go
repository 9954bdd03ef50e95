package waxwingwatermill_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/waxwing-mq/waxwing/client"
	waxwingwatermill "github.com/waxwing-mq/waxwing/contrib/watermill"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

func Example() {
	ctx := context.Background()
	broker, err := waxwingtest.Start(waxwingtest.Options{})
	check(err)
	defer broker.Close()
	c, err := client.Dial(ctx, broker.ClientOptions("shop")) // a program uses client.OptionsFromEnv
	check(err)
	defer c.Close(ctx)

	pub := waxwingwatermill.NewPublisher(c, waxwingwatermill.PublisherOptions{})
	defer pub.Close()
	check(pub.Publish("orders", message.NewMessage(watermill.NewUUID(), []byte("1 book"))))

	sub := waxwingwatermill.NewSubscriber(c, waxwingwatermill.SubscriberOptions{Group: "billing"})
	defer sub.Close()
	messages, err := sub.Subscribe(ctx, "orders")
	check(err)
	m := <-messages
	fmt.Printf("%s from %s\n", m.Payload, waxwingwatermill.FromContext(m.Context()).Publisher)
	m.Ack()
	// Output: 1 book from spiffe://test.example/client/shop
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
