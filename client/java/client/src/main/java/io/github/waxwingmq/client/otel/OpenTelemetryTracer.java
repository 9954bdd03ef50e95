package io.github.waxwingmq.client.otel;

import io.github.waxwingmq.client.Ack;
import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.Header;
import io.github.waxwingmq.client.Message;
import io.github.waxwingmq.client.PostponeException;
import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.TraceHeaders;
import io.github.waxwingmq.client.Tracer;
import io.github.waxwingmq.client.WaxwingException;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanBuilder;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.Scope;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import org.jspecify.annotations.Nullable;

/**
 * Gives each sent record a span "send TOPIC", and each run of a handler a span "process TOPIC". The spans follow the
 * semantic conventions for messaging, and match those of the other Waxwing libraries. They contain no keys, headers or
 * bodies. It is thread-safe.
 */
public final class OpenTelemetryTracer implements Tracer {
    private static final TextMapGetter<ReceivedRecord> HEADERS = new TextMapGetter<>() {
        @Override
        @SuppressWarnings("deprecation") // Earlier releases of the API require it.
        public Iterable<String> keys(ReceivedRecord record) {
            return record.headers().stream().map(Header::name).toList();
        }

        @Override
        public @Nullable String get(@Nullable ReceivedRecord record, String name) {
            return record == null ? null : TraceHeaders.find(record, name);
        }
    };

    private final io.opentelemetry.api.trace.Tracer tracer;
    private final TextMapPropagator propagator;

    /** Uses the tracer provider and the propagators of an SDK, or of {@code GlobalOpenTelemetry.get()}. */
    public OpenTelemetryTracer(OpenTelemetry openTelemetry) {
        this.tracer = openTelemetry
                .tracerBuilder("io.github.waxwingmq.client")
                .setSchemaUrl("https://opentelemetry.io/schemas/1.43.0")
                .build();
        this.propagator = openTelemetry.getPropagators().getTextMapPropagator();
    }

    @Override
    public Send startSend(String topic, List<Header> given) {
        Span span = spanBuilder("send", topic, SpanKind.PRODUCER).startSpan();
        Map<String, String> written = new LinkedHashMap<>();
        propagator.inject(Context.current().with(span), written, Map::put);
        List<Header> headers = TraceHeaders.replace(given, written);

        return new Send() {
            @Override
            public List<Header> headers() {
                return headers;
            }

            @Override
            public void succeed(@Nullable Ack ack) {
                if (ack != null) {
                    setPosition(span, ack.partition(), ack.offset());
                }
                span.end();
            }

            @Override
            public void fail(WaxwingException error) {
                setError(span, error);
                span.end();
            }
        };
    }

    /**
     * Runs work in a process span, with the record's baggage. Call it yourself for records that you have read or
     * fetched. The span links to the record's send span, which is also its parent unless the caller is inside a span.
     */
    @Override
    public <T> T process(ReceivedRecord record, @Nullable String group, Callable<T> handler) throws Exception {
        // The current span is hidden during the extraction, or a record without a trace context would link to it.
        Context extracted = propagator.extract(Context.current().with(Span.getInvalid()), record, HEADERS);
        SpanContext sender = Span.fromContext(extracted).getSpanContext();
        Context parent = Span.current().getSpanContext().isValid() ? extracted.with(Span.current()) : extracted;

        SpanBuilder builder =
                spanBuilder("process", record.topic(), SpanKind.CONSUMER).setParent(parent);
        if (sender.isValid()) {
            builder.addLink(sender);
        }

        Span span = builder.startSpan();
        span.setAttribute("messaging.waxwing.publisher", record.publisher());
        if (group != null) {
            span.setAttribute("messaging.consumer.group.name", group);
        }
        if (record instanceof Message message) {
            setPosition(span, message.partition(), message.offset());
        }
        if (record instanceof Delivery delivery) {
            span.setAttribute("messaging.waxwing.attempt", delivery.attempt());
        }

        try (Scope scope = parent.with(span).makeCurrent()) {
            T result = handler.call();

            // A canceled record is delivered again, even if its handler returns normally.
            if (record instanceof Delivery delivery && delivery.isCanceled()) {
                setError(span, new CancellationException("the delivery was canceled"));
            }
            return result;
        } catch (Exception | Error e) {
            if (!(e instanceof PostponeException)) {
                setError(span, e);
            }
            throw e;
        } finally {
            span.end();
        }
    }

    private SpanBuilder spanBuilder(String operation, String topic, SpanKind kind) {
        return tracer.spanBuilder(operation + " " + topic)
                .setSpanKind(kind)
                .setAttribute("messaging.system", "waxwing")
                .setAttribute("messaging.operation.name", operation)
                .setAttribute("messaging.operation.type", operation)
                .setAttribute("messaging.destination.name", topic);
    }

    private static void setPosition(Span span, int partition, long offset) {
        span.setAttribute("messaging.destination.partition.id", Integer.toString(partition));
        span.setAttribute("messaging.waxwing.offset", offset);
    }

    private static void setError(Span span, Throwable error) {
        span.setAttribute(
                "error.type",
                error instanceof WaxwingException ours
                        ? ours.code().label()
                        : error.getClass().getName());
        span.setStatus(StatusCode.ERROR, String.valueOf(error.getMessage()));
    }
}
