package waxwingotel_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/waxwing-mq/waxwing/client"
	waxwingotel "github.com/waxwing-mq/waxwing/contrib/otel"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

func newTracer() (*waxwingotel.Tracer, *tracetest.SpanRecorder) {
	spans := tracetest.NewSpanRecorder()
	return waxwingotel.New(waxwingotel.Options{
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)),
		Propagator:     propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}),
	}), spans
}

func attributes(span sdktrace.ReadOnlySpan) map[string]any {
	all := map[string]any{}
	for _, a := range span.Attributes() {
		all[string(a.Key)] = a.Value.AsInterface()
	}
	return all
}

func TestSpans(t *testing.T) {
	ctx, c := t.Context(), waxwingtest.New(t).Client(t, "shop")
	tracer, spans := newTracer()
	bag, err := baggage.Parse("tenant=a")
	require.NoError(t, err)
	var r client.Record
	r.Headers.Set("tracestate", "old=1")
	_, err = tracer.Publish(baggage.ContextWithBaggage(ctx, bag), c, "orders", r)
	require.NoError(t, err)
	require.Equal(t, []string{"tracestate"}, r.Headers.Keys())

	_, err = c.Groups().Create(ctx, "billing", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
	require.NoError(t, err)
	busy := errors.New("busy")
	var inHandler context.Context
	handler := tracer.Handler("billing", func(ctx context.Context, d *client.Delivery) error {
		require.Equal(t, []string{"traceparent", "baggage"}, d.Headers.Keys())
		inHandler = ctx
		return busy
	})
	stop := client.ConsumeOptions{OnError: func(_ *client.Delivery, err error) error { return err }}
	require.ErrorIs(t, c.Consume(ctx, "billing", stop, handler), busy)

	send, process := spans.Ended()[0], spans.Ended()[1]
	want := map[string]any{"messaging.system": "waxwing", "messaging.operation.name": "send",
		"messaging.operation.type": "send", "messaging.destination.name": "orders",
		"messaging.destination.partition.id": "0", "messaging.waxwing.offset": int64(0)}
	require.Equal(t, want, attributes(send))
	want["messaging.operation.name"], want["messaging.operation.type"] = "process", "process"
	want["messaging.consumer.group.name"], want["messaging.waxwing.attempt"] = "billing", int64(1)
	want["messaging.waxwing.publisher"], want["error.type"] = "spiffe://test.example/client/shop", "*errors.errorString"
	require.Equal(t, want, attributes(process))
	require.Equal(t, codes.Unset, send.Status().Code)
	require.Equal(t, codes.Error, process.Status().Code)
	require.Equal(t, send.SpanContext().WithRemote(true), process.Parent())
	require.Equal(t, process.Parent(), process.Links()[0].SpanContext)
	require.Equal(t, process.SpanContext(), trace.SpanContextFromContext(inHandler))
	require.Equal(t, "tenant=a", baggage.FromContext(inHandler).String())

	_, err = tracer.Publish(ctx, c, "orders", client.Record{Body: make([]byte, 9<<20)})
	require.ErrorIs(t, err, client.ErrTooLarge)
	require.Equal(t, "too_large", attributes(spans.Ended()[2])["error.type"])
}

func TestFailedRequestMarksBothSpans(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	tracer, spans := newTracer()
	fail := func(context.Context, *client.Call) (client.Record, error) { return client.Record{}, errors.New("busy") }
	_, err := c.Respond(t.Context(), "prices", client.RespondOptions{}, tracer.Responder(fail))
	require.NoError(t, err)

	_, err = tracer.Request(t.Context(), c, "prices", client.Record{})
	require.ErrorContains(t, err, "busy")

	process, send := spans.Ended()[0], spans.Ended()[1]
	require.Equal(t, send.SpanContext().WithRemote(true), process.Parent())
	require.Equal(t, codes.Error, process.Status().Code)
	require.Equal(t, codes.Error, send.Status().Code)
}

func TestPostponementIsNoFailure(t *testing.T) {
	tracer, spans := newTracer()
	postponement := client.Postpone(0)

	err := tracer.Process(t.Context(), &client.Message{}, func(context.Context) error { return postponement })
	require.ErrorIs(t, err, postponement)
	require.Equal(t, codes.Unset, spans.Ended()[0].Status().Code)
}

func TestOwnSpanStaysParent(t *testing.T) {
	own := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1},
		TraceFlags: trace.FlagsSampled})
	for header, links := range map[string]int{
		"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01": 1, "\xffgarbage": 0, "": 0} {
		tracer, spans := newTracer()
		var m client.Message
		m.Headers.Set("traceparent", header)
		ctx := trace.ContextWithSpanContext(t.Context(), own)
		require.NoError(t, tracer.Process(ctx, &m, func(context.Context) error { return nil }))
		require.Equal(t, own, spans.Ended()[0].Parent())
		require.Len(t, spans.Ended()[0].Links(), links)
	}
}

// spanHeader is a propagator whose header the broker does not know as a trace header.
type spanHeader struct{ propagation.TraceContext }

func (spanHeader) Inject(ctx context.Context, carrier propagation.TextMapCarrier) {
	carrier.Set("span", trace.SpanContextFromContext(ctx).SpanID().String())
}

func TestRepeatInAnotherSpanIsADuplicate(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	tracer := waxwingotel.New(waxwingotel.Options{TracerProvider: sdktrace.NewTracerProvider(), Propagator: spanHeader{}})

	for _, duplicate := range []bool{false, true} {
		ack, err := tracer.Publish(t.Context(), c, "orders", client.Record{}, client.IdempotencyKey("k"))
		require.NoError(t, err)
		require.Equal(t, duplicate, ack.Duplicate)
	}
}
