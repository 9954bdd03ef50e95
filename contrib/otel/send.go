package waxwingotel

import (
	"context"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/waxwing-mq/waxwing/client"
)

// Publish is [client.Client.Publish] in a send span. It does not change the caller's record. With an
// idempotency key, a repeat in another span is a duplicate.
func (t *Tracer) Publish(ctx context.Context, c *client.Client, topic string, r client.Record,
	opts ...client.PublishOption) (client.Ack, error) {
	opts = append([]client.PublishOption{client.HeadersBeforeTracing(r.Headers)}, opts...)

	end := t.StartSend(ctx, topic, &r)
	ack, err := c.Publish(ctx, topic, r, opts...)
	end(ack, err)
	return ack, err
}

// Request is [client.Client.Request] in a send span. It does not change the caller's record.
func (t *Tracer) Request(ctx context.Context, c *client.Client, topic string, r client.Record) (*client.Reply, error) {
	end := t.StartSend(ctx, topic, &r)
	reply, err := c.Request(ctx, topic, r)
	end(client.Ack{}, err)
	return reply, err
}

// StartSend starts a send span and writes its context to the headers of r, in place of an older one. Use it with the
// other ways to publish, and call end with the result. Pass the zero Ack if there is none, as for Schedule.
// With an idempotency key, also pass [client.HeadersBeforeTracing] to the client.
//
//	end := tracer.StartSend(ctx, "orders", &r)
//	future := c.PublishAsync(ctx, "orders", r)
//	...
//	end(future.Wait(ctx))
func (t *Tracer) StartSend(ctx context.Context, topic string, r *client.Record) (end func(client.Ack, error)) {
	ctx, span := t.start(ctx, semconv.MessagingOperationTypeSend, topic, trace.WithSpanKind(trace.SpanKindProducer))

	// A forwarded record may carry an older trace context, and Inject does not overwrite every one of its headers.
	if span.SpanContext().IsValid() {
		for _, name := range t.propagator.Fields() {
			r.Headers.Del(name)
		}
	}

	t.propagator.Inject(ctx, &r.Headers)
	return func(ack client.Ack, err error) {
		switch {
		case err != nil:
			setError(span, err)
		case ack.Topic != "":
			span.SetAttributes(position(ack.Partition, ack.Offset)...)
		}
		span.End()
	}
}
