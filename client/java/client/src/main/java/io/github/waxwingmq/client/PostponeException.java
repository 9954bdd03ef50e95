package io.github.waxwingmq.client;

import java.time.Duration;

/** A handler throws this to get its record again later, without using up an attempt. The record's key stays blocked. */
public final class PostponeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final Duration delay;

    /** The delay is at most a year. */
    public PostponeException(Duration delay) {
        super("postponed by " + delay, null, false, false);
        this.delay = Arguments.delay(delay);
    }

    /** Returns the time until the next delivery. */
    public Duration delay() {
        return delay;
    }
}
