// Command responder is the last service of the trace that test/clients follows. It answers requests on NAME.prices with
// their baggage, and prints each span as a line of JSON. NAME is its argument.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/waxwing-mq/waxwing/client"
	waxwingotel "github.com/waxwing-mq/waxwing/contrib/otel"
)

func main() {
	log.Fatal(run(context.Background(), os.Args[1]))
}

func run(ctx context.Context, name string) error {
	options, err := client.OptionsFromEnv()
	if err != nil {
		return err
	}

	c, err := client.Dial(ctx, options)
	if err != nil {
		return err
	}

	tracer := waxwingotel.New(waxwingotel.Options{
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSyncer(printer{})),
		Propagator:     propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}),
	})
	responder, err := c.Respond(ctx, name+".prices", client.RespondOptions{}, tracer.Responder(answer))
	if err != nil {
		return err
	}

	<-responder.Done()
	return responder.Err()
}

func answer(ctx context.Context, _ *client.Call) (client.Record, error) {
	return client.Record{Body: []byte(baggage.FromContext(ctx).String())}, nil
}

type printer struct{}

func (printer) Shutdown(context.Context) error { return nil }

func (printer) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	span := spans[0] // A syncer exports each span alone.

	var links []string
	for _, link := range span.Links() {
		links = append(links, link.SpanContext.SpanID().String())
	}

	attributes := map[string]any{}
	for _, a := range span.Attributes() {
		attributes[string(a.Key)] = a.Value.AsInterface()
	}

	return json.NewEncoder(os.Stdout).Encode(map[string]any{"name": span.Name(), "kind": span.SpanKind().String(),
		"trace": span.SpanContext().TraceID(), "id": span.SpanContext().SpanID(), "parent": span.Parent().SpanID(),
		"links": links, "attributes": attributes})
}
