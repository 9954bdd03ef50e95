package waxwingotel

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/waxwing-mq/waxwing/client"
)

// Handler wraps a function for [client.Client.Consume], so that each delivery has a process span.
func (t *Tracer) Handler(group string,
	fn func(context.Context, *client.Delivery) error) func(context.Context, *client.Delivery) error {
	return func(ctx context.Context, d *client.Delivery) error {
		return t.Process(ctx, &d.Message, func(ctx context.Context) error { return fn(ctx, d) },
			semconv.MessagingConsumerGroupName(group), AttemptKey.Int64(int64(d.Attempt)))
	}
}

// Process calls fn in a process span for a message, such as one of a subscription, and returns its error. The context
// of fn has the span and the baggage of the record.
func (t *Tracer) Process(ctx context.Context, m *client.Message, fn func(context.Context) error,
	attributes ...attribute.KeyValue) error {
	ctx, links := t.extract(ctx, m.Headers)
	ctx, span := t.start(ctx, semconv.MessagingOperationTypeProcess, m.Topic,
		trace.WithSpanKind(trace.SpanKindConsumer), trace.WithLinks(links...), trace.WithAttributes(attributes...),
		trace.WithAttributes(append(position(m.Partition, m.Offset), PublisherKey.String(m.Publisher))...))
	defer span.End()

	err := fn(ctx)
	if err != nil {
		setError(span, err)
	}
	return err
}

// extract returns the parent of a process span, and the link to the send span if the headers name one.
func (t *Tracer) extract(ctx context.Context, headers client.Headers) (_ context.Context, links []trace.Link) {
	own := trace.SpanFromContext(ctx)

	// Hide the caller's span during the extraction. Otherwise a record without a trace context would link to it.
	ctx = t.propagator.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), &headers)
	if link := trace.LinkFromContext(ctx); link.SpanContext.IsValid() {
		links = append(links, link)
	}

	// If the caller has a span, that is the parent instead of the send span.
	if own.SpanContext().IsValid() {
		ctx = trace.ContextWithSpan(ctx, own)
	}
	return ctx, links
}
