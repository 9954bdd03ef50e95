package waxwingcloudevents_test

import (
	"context"
	"fmt"

	cloudevents "github.com/cloudevents/sdk-go/v2"

	"github.com/waxwing-mq/waxwing/client"
	waxwingcloudevents "github.com/waxwing-mq/waxwing/contrib/cloudevents"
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

	p, err := waxwingcloudevents.Open(ctx, c, waxwingcloudevents.Options{Topic: "orders", Group: "billing"})
	check(err)
	defer p.Close(ctx)
	events, err := cloudevents.NewClient(p, cloudevents.WithUUIDs(), cloudevents.WithTimeNow())
	check(err)

	e := cloudevents.NewEvent()
	e.SetType("org.example.order")
	e.SetSource("/shop")
	check(e.SetData(cloudevents.TextPlain, "1 book"))
	check(events.Send(ctx, e))

	receiving, stop := context.WithCancel(ctx)
	defer stop()
	check(events.StartReceiver(receiving, func(ctx context.Context, e cloudevents.Event) {
		fmt.Printf("%s from %s\n", e.Data(), waxwingcloudevents.FromContext(ctx).Publisher)
		stop()
	}))
	// Output: 1 book from spiffe://test.example/client/shop
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
