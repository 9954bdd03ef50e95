package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.Ack;
import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.Header;
import io.github.waxwingmq.client.PostponeException;
import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.RejectException;
import io.github.waxwingmq.client.TraceHeaders;
import io.github.waxwingmq.client.Tracer;
import io.github.waxwingmq.client.UnknownOutcomeException;
import io.github.waxwingmq.client.WaxwingException;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.Kind;
import io.micrometer.observation.transport.ReceiverContext;
import io.micrometer.observation.transport.SenderContext;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;

/**
 * Reports sent records and handlers as the observations {@code waxwing.send} and {@code waxwing.process}. Micrometer
 * makes timers and spans of them, and carries the trace context in headers.
 */
final class ObservationTracer implements Tracer {
    private static final String OUTCOME = "outcome";

    private final ObservationRegistry registry;

    ObservationTracer(ObservationRegistry registry) {
        this.registry = registry;
    }

    @Override
    public Send startSend(String topic, List<Header> given) {
        Map<String, String> written = new LinkedHashMap<>();
        SenderContext<Map<String, String>> context =
                new SenderContext<>((carrier, name, value) -> written.put(name, value), Kind.PRODUCER);
        context.setCarrier(written);

        Observation observation = observe("send", topic, context).start();
        List<Header> headers = TraceHeaders.replace(given, written);
        return new Send() {
            @Override
            public List<Header> headers() {
                return headers;
            }

            @Override
            public void succeed(@Nullable Ack ack) {
                if (ack != null) {
                    setPosition(observation, ack.partition(), ack.offset());
                }
                observation.lowCardinalityKeyValue(OUTCOME, "done").stop();
            }

            @Override
            public void fail(WaxwingException error) {
                String outcome = error instanceof UnknownOutcomeException ? "unknown" : "rejected";
                observation
                        .lowCardinalityKeyValue(OUTCOME, outcome)
                        .error(error)
                        .stop();
            }
        };
    }

    @Override
    public <T> T process(ReceivedRecord record, @Nullable String group, Callable<T> handler) throws Exception {
        ReceiverContext<ReceivedRecord> context = new ReceiverContext<>(TraceHeaders::find, Kind.CONSUMER);
        context.setCarrier(record);

        // Prometheus requires the same tags on all series of a timer, so a request has a group too.
        Observation observation = observe("process", record.topic(), context)
                .lowCardinalityKeyValue("messaging.consumer.group.name", group == null ? "none" : group)
                .highCardinalityKeyValue("messaging.waxwing.publisher", record.publisher());
        if (record instanceof Delivery delivery) {
            setPosition(observation, delivery.partition(), delivery.offset());
            observation.highCardinalityKeyValue("messaging.waxwing.attempt", Long.toString(delivery.attempt()));
        }

        observation.start();
        try (Observation.Scope scope = observation.openScope()) {
            T result = handler.call();

            // A canceled record is delivered again, even if its handler returns normally.
            boolean canceled = record instanceof Delivery delivery && delivery.isCanceled();
            observation.lowCardinalityKeyValue(OUTCOME, canceled ? "failed" : "done");
            return result;
        } catch (PostponeException e) {
            observation.lowCardinalityKeyValue(OUTCOME, "postponed");
            throw e;
        } catch (Exception | Error e) {
            observation
                    .lowCardinalityKeyValue(OUTCOME, e instanceof RejectException ? "rejected" : "failed")
                    .error(e);
            throw e;
        } finally {
            observation.stop();
        }
    }

    private Observation observe(String operation, String topic, Observation.Context context) {
        return Observation.createNotStarted("waxwing." + operation, () -> context, registry)
                .contextualName(operation + " " + topic)
                .lowCardinalityKeyValue("messaging.system", "waxwing")
                .lowCardinalityKeyValue("messaging.operation.name", operation)
                .lowCardinalityKeyValue("messaging.operation.type", operation)
                .lowCardinalityKeyValue("messaging.destination.name", topic);
    }

    private static void setPosition(Observation observation, int partition, long offset) {
        observation.highCardinalityKeyValue("messaging.destination.partition.id", Integer.toString(partition));
        observation.highCardinalityKeyValue("messaging.waxwing.offset", Long.toString(offset));
    }
}
