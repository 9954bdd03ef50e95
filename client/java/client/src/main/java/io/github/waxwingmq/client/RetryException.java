package io.github.waxwingmq.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** A handler throws this to get its record again after a given delay. The delivery counts as a failed attempt. */
public final class RetryException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final Duration delay;

    /** The delay is at most a year, and replaces the group's backoff. */
    public RetryException(String reason, Duration delay) {
        this(reason, delay, null);
    }

    /** The delay is at most a year, and replaces the group's backoff. */
    public RetryException(String reason, Duration delay, @Nullable Throwable cause) {
        super(reason, cause);
        this.delay = Arguments.delay(delay);
    }

    /** Returns the time until the next delivery. */
    public Duration delay() {
        return delay;
    }
}
