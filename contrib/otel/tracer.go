package waxwingotel

import (
	"context"
	"errors"
	"strconv"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/waxwing-mq/waxwing/client"
)

// Attributes that the conventions do not have.
const (
	OffsetKey    = attribute.Key("messaging.waxwing.offset")
	PublisherKey = attribute.Key("messaging.waxwing.publisher") // the verified identity
	AttemptKey   = attribute.Key("messaging.waxwing.attempt")   // the number of the delivery, from 1
)

const scope = "github.com/waxwing-mq/waxwing/contrib/otel"

// Options say where spans go, and how the trace context is written.
type Options struct {
	// TracerProvider creates the spans. Default: the global one.
	TracerProvider trace.TracerProvider
	// Propagator writes and reads the headers. Default: the global one, which does nothing until the program calls
	// [otel.SetTextMapPropagator].
	Propagator propagation.TextMapPropagator
}

// Tracer creates spans for records. It is safe for concurrent use.
type Tracer struct {
	tracer     trace.Tracer
	propagator propagation.TextMapPropagator
}

// New returns a tracer.
func New(opts Options) *Tracer {
	if opts.TracerProvider == nil {
		opts.TracerProvider = otel.GetTracerProvider()
	}
	if opts.Propagator == nil {
		opts.Propagator = otel.GetTextMapPropagator()
	}
	return &Tracer{opts.TracerProvider.Tracer(scope, trace.WithSchemaURL(semconv.SchemaURL)), opts.Propagator}
}

// start starts a span with the name and the attributes that all operations have.
func (t *Tracer) start(ctx context.Context, operation attribute.KeyValue, topic string,
	opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	name := operation.Value.AsString()
	opts = append(opts, trace.WithAttributes(semconv.MessagingSystemKey.String("waxwing"), operation,
		semconv.MessagingOperationName(name), semconv.MessagingDestinationName(topic)))
	return t.tracer.Start(ctx, name+" "+topic, opts...)
}

func position(partition uint32, offset int64) []attribute.KeyValue {
	return []attribute.KeyValue{semconv.MessagingDestinationPartitionID(strconv.FormatUint(uint64(partition), 10)),
		OffsetKey.Int64(offset)}
}

func setError(span trace.Span, err error) {
	span.SetStatus(codes.Error, err.Error())
	if rejected, ok := errors.AsType[*client.RejectedError](err); ok && !isUnknown(err) {
		span.SetAttributes(semconv.ErrorTypeKey.String(rejected.Code.String()))
		return
	}
	span.SetAttributes(semconv.ErrorType(err))
}

func isUnknown(err error) bool {
	_, ok := errors.AsType[*client.UnknownOutcomeError](err)
	return ok
}
