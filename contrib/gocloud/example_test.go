package waxwinggocloud_test

import (
	"context"
	"fmt"

	"gocloud.dev/pubsub"

	"github.com/waxwing-mq/waxwing/client"
	waxwinggocloud "github.com/waxwing-mq/waxwing/contrib/gocloud"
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
	_, _, err = c.Topics().CreateIfMissing(ctx, "orders", client.TopicSpec{})
	check(err)
	spec := client.GroupSpec{Topics: []string{"orders"}}
	_, _, err = c.Groups().CreateIfMissing(ctx, "billing", spec, client.Earliest())
	check(err)

	opener := &waxwinggocloud.URLOpener{Client: c}
	opener.Register(pubsub.DefaultURLMux())

	topic, err := pubsub.OpenTopic(ctx, "waxwing://orders")
	check(err)
	defer topic.Shutdown(ctx)
	check(topic.Send(ctx, &pubsub.Message{Body: []byte("1 book")}))

	sub, err := pubsub.OpenSubscription(ctx, "waxwing://billing")
	check(err)
	defer sub.Shutdown(ctx)
	m, err := sub.Receive(ctx)
	check(err)
	var d *client.Delivery
	if m.As(&d) {
		fmt.Printf("%s from %s\n", m.Body, d.Publisher)
	}
	m.Ack()
	// Output: 1 book from spiffe://test.example/client/shop
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
