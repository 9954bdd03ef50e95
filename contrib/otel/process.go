package waxwingotel

import (
	"context"
	"errors"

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
// of fn has the span and the baggage of the record. A postponement does not mark the span as failed.
func (t *Tracer) Process(ctx context.Context, m *client.Message, fn func(context.Context) error,
	attributes ...attribute.KeyValue) error {
	all := append(position(m.Partition, m.Offset), PublisherKey.String(m.Publisher))
	ctx, span := t.startProcess(ctx, m.Topic, m.Headers, append(all, attributes...)...)
	defer span.End()

	err := fn(ctx)
	_, postponed := errors.AsType[*client.PostponeError](err)
	if err != nil && !postponed {
		setError(span, err)
	}
	return err
}

// Responder wraps a function for [client.Client.Respond], so that each request has a process span.
func (t *Tracer) Responder(
	fn func(context.Context, *client.Call) (client.Record, error),
) func(context.Context, *client.Call) (client.Record, error) {
	return func(ctx context.Context, call *client.Call) (client.Record, error) {
		ctx, span := t.startProcess(ctx, call.Topic, call.Headers, PublisherKey.String(call.Publisher))
		defer span.End()

		reply, err := fn(ctx, call)
		if err != nil {
			setError(span, err)
		}
		return reply, err
	}
}

func (t *Tracer) startProcess(ctx context.Context, topic string, headers client.Headers,
	attributes ...attribute.KeyValue) (context.Context, trace.Span) {
	ctx, links := t.extract(ctx, headers)
	return t.start(ctx, semconv.MessagingOperationTypeProcess, topic, trace.WithSpanKind(trace.SpanKindConsumer),
		trace.WithLinks(links...), trace.WithAttributes(attributes...))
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
