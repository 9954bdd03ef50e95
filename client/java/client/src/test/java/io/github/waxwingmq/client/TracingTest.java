package io.github.waxwingmq.client;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.otel.OpenTelemetryTracer;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.sdk.testing.junit5.OpenTelemetryExtension;
import io.opentelemetry.sdk.trace.data.SpanData;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;

@ExtendWith(WaxwingExtension.class)
class TracingTest {
    @RegisterExtension
    final OpenTelemetryExtension telemetry = OpenTelemetryExtension.create();

    private WaxwingClient tracedClient(TestBroker broker) {
        return broker.clientBuilder()
                .tracer(new OpenTelemetryTracer(telemetry.getOpenTelemetry()))
                .build();
    }

    private SpanData span(String name) {
        return telemetry.getSpans().stream()
                .filter(span -> span.getName().equals(name))
                .findFirst()
                .orElseThrow();
    }

    @Test
    void aTraceContinuesThroughAHandler(TestBroker broker) {
        try (WaxwingClient client = tracedClient(broker)) {
            Fixtures.fill(client, GroupSettings.defaults(), "job");
            CompletableFuture<Ack> forwarded = new CompletableFuture<>();
            client.consume("workers", delivery -> {
                forwarded.complete(client.publishAsync(OutgoingRecord.to("results")
                                .headers(delivery.headers())
                                .build())
                        .join());
                throw new RejectException("done badly");
            });
            forwarded.join();

            assertThat(Fixtures.stored(client, "results").get(0).headers())
                    .singleElement()
                    .satisfies(header -> assertThat(header.text())
                            .contains(span("send results").getSpanId()));
        }

        SpanData process = span("process jobs");
        assertThat(process.getParentSpanId()).isEqualTo(span("send jobs").getSpanId());
        assertThat(process.getLinks()).hasSize(1);
        assertThat(process.getStatus().getStatusCode()).isEqualTo(StatusCode.ERROR);
        assertThat(process.getAttributes().get(AttributeKey.stringKey("messaging.consumer.group.name")))
                .isEqualTo("workers");
        assertThat(span("send results").getParentSpanId()).isEqualTo(process.getSpanId());
    }

    @Test
    void aCanceledHandlerThatReturnsHasAnError(TestBroker broker) {
        try (WaxwingClient client = tracedClient(broker)) {
            Fixtures.fill(client, GroupSettings.defaults(), "job");
            CompletableFuture<Void> interrupted = new CompletableFuture<>();

            client.consume("workers", WorkerOptions.concurrency(1).withTimeLimit(Duration.ofMillis(100)), delivery -> {
                try {
                    Thread.sleep(60_000);
                } catch (InterruptedException e) {
                    interrupted.complete(null);
                }
            });
            interrupted.join();
        }

        assertThat(span("process jobs").getStatus().getStatusCode()).isEqualTo(StatusCode.ERROR);
    }

    @Test
    void aRepeatInAnotherTraceIsADuplicate(TestBroker broker) {
        try (WaxwingClient client = tracedClient(broker)) {
            OutgoingRecord payment =
                    OutgoingRecord.to("payments").body("10").idempotencyKey("k").build();

            assertThat(client.publish(payment).duplicate()).isFalse();
            assertThat(client.publish(payment).duplicate()).isTrue();
        }
    }
}
