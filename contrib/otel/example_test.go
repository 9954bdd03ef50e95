package waxwingotel_test

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/waxwing-mq/waxwing/client"
	waxwingotel "github.com/waxwing-mq/waxwing/contrib/otel"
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

	spans := tracetest.NewSpanRecorder() // a program uses an exporter
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	otel.SetTextMapPropagator(propagation.TraceContext{})
	tracer := waxwingotel.New(waxwingotel.Options{})

	_, err = tracer.Publish(ctx, c, "orders", client.Record{Body: []byte("1 book")})
	check(err)

	consuming, stop := context.WithCancel(ctx)
	defer stop()
	handler := tracer.Handler("billing", func(context.Context, *client.Delivery) error {
		stop()
		return nil
	})
	err = c.Consume(consuming, "billing", client.ConsumeOptions{}, handler)
	if consuming.Err() == nil {
		panic(err)
	}

	for _, span := range spans.Ended() {
		fmt.Printf("%s (%s), has a parent: %t\n", span.Name(), span.SpanKind(), span.Parent().IsValid())
	}
	// Output:
	// send orders (producer), has a parent: false
	// process orders (consumer), has a parent: true
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
