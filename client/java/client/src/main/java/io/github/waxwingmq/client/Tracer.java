package io.github.waxwingmq.client;

import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;

/**
 * Observes sent records and handlers, and carries their trace context in headers. The package {@code otel} has one for
 * OpenTelemetry. Many threads call it at once, and it must not throw.
 */
public interface Tracer {
    /** Called in the caller's thread for each record that is published, scheduled or sent as a request. */
    Send startSend(String topic, List<Header> headers);

    /**
     * Runs a handler in the current thread, and passes on its result or exception.
     *
     * @param group the record's group, or null for a request
     */
    <T> T process(ReceivedRecord record, @Nullable String group, Callable<T> handler) throws Exception;

    /** A record on its way. Exactly one of the last two methods is called, in any thread. */
    interface Send {
        /** Returns the headers to send in place of the caller's. */
        List<Header> headers();

        /** Reports success. Scheduled records and requests have no {@code ack}. */
        void succeed(@Nullable Ack ack);

        /** Reports a failure. */
        void fail(WaxwingException error);
    }
}
