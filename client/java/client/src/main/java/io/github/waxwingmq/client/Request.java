package io.github.waxwingmq.client;

import java.time.Duration;

/** A request that a responder has received. Its publisher is the caller. */
public final class Request extends ReceivedRecord {
    private final Duration timeout;

    Request(Content content, String topic, String publisher, Duration timeout) {
        super(content, topic, publisher);
        this.timeout = timeout;
    }

    /** Returns how long the caller waits, from the request's arrival. The handler is interrupted after that time. */
    public Duration timeout() {
        return timeout;
    }
}
