package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.Ack;
import io.github.waxwingmq.client.OutgoingRecord;
import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.RejectException;
import io.github.waxwingmq.client.Scheduled;
import io.github.waxwingmq.client.WaxwingClient;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import org.springframework.core.ParameterizedTypeReference;

/**
 * Publishes values and sends requests. It is thread-safe.
 *
 * <p>A {@code byte[]} or a {@code String} becomes the body as it is, null becomes a tombstone, and any other value is
 * written as JSON with the application's mapper. Timeouts and failures are those of {@link WaxwingClient}, which is a
 * bean too.
 *
 * <p>If the {@link WaxwingTopic} and {@link WaxwingGroup} beans are not created yet, publishing first creates them.
 * Even {@code sendAsync} blocks for that, and throws if it fails.
 */
public class WaxwingTemplate {
    private final WaxwingClient client;
    private final Bodies bodies;
    private final Runnable declare;

    /** Creates a template for a further client. The starter provides one for its own. */
    public WaxwingTemplate(WaxwingClient client, BodyConverter converter) {
        this(client, new Bodies(() -> converter), () -> {});
    }

    WaxwingTemplate(WaxwingClient client, Bodies bodies, Runnable declare) {
        this.client = client;
        this.bodies = bodies;
        this.declare = declare;
    }

    /** A record that came before its topic's declaration would make the broker create the topic with other settings. */
    private WaxwingClient publisher() {
        declare.run();
        return client;
    }

    /** Starts a record with a converted body. Add headers or options, and pass it to {@link #send(OutgoingRecord)}. */
    public OutgoingRecord.Builder record(String topic, @Nullable Object value) {
        return OutgoingRecord.to(topic).body(bodies.write(value));
    }

    private OutgoingRecord keyed(String topic, @Nullable String key, @Nullable Object value) {
        OutgoingRecord.Builder record = record(topic, value);
        return key == null ? record.build() : record.key(key).build();
    }

    /** Publishes a value without a key, and waits until it is durable. */
    public Ack send(String topic, @Nullable Object value) {
        return send(record(topic, value).build());
    }

    /** Publishes a value with a key, and waits until it is durable. */
    public Ack send(String topic, @Nullable String key, @Nullable Object value) {
        return send(keyed(topic, key, value));
    }

    /** Publishes a record, and waits until it is durable. */
    public Ack send(OutgoingRecord record) {
        return publisher().publish(record);
    }

    /** Publishes a value without a key, as {@link WaxwingClient#publishAsync} does. */
    public CompletableFuture<Ack> sendAsync(String topic, @Nullable Object value) {
        return publisher().publishAsync(record(topic, value).build());
    }

    /** Publishes a value with a key, as {@link WaxwingClient#publishAsync} does. */
    public CompletableFuture<Ack> sendAsync(String topic, @Nullable String key, @Nullable Object value) {
        return publisher().publishAsync(keyed(topic, key, value));
    }

    /** Has the broker publish a value after a delay of at most a year. */
    public Scheduled schedule(String topic, @Nullable Object value, Duration delay) {
        return publisher().schedule(record(topic, value).build(), delay);
    }

    /**
     * Asks one responder, and converts its reply. The result is null for a reply without a body.
     *
     * @throws IllegalStateException if the reply cannot be converted
     */
    public <T> @Nullable T request(String topic, @Nullable Object value, Class<T> replyType) {
        return request(topic, value, ParameterizedTypeReference.forType(replyType));
    }

    /** Like {@link #request(String, Object, Class)}, for a generic reply type. */
    @SuppressWarnings("unchecked") // The converter returns the type that it is asked for.
    public <T> @Nullable T request(String topic, @Nullable Object value, ParameterizedTypeReference<T> replyType) {
        ReceivedRecord reply = client.request(record(topic, value).build());
        try {
            return (T) bodies.read(reply, replyType.getType());
        } catch (RejectException e) {
            // Inside a listener, a RejectException would make the listener's own record dead.
            throw new IllegalStateException(
                    "read the reply of " + reply.publisher() + ": " + e.getMessage(), e.getCause());
        }
    }
}
