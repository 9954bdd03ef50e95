package io.github.waxwingmq.client;

import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** Exponential backoff with jitter. */
final class Backoff {
    /** The longest pause at a full queue, as PROTOCOL.md advises. */
    static final long OVERLOADED_MILLIS = 500;

    private static final long FIRST_MILLIS = 50;

    private Backoff() {}

    /** Returns the pause after this many earlier failures. */
    static long nanos(int failures, long maxMillis) {
        long millis = Math.min(FIRST_MILLIS << Math.min(failures, 20), maxMillis);
        long nanos = TimeUnit.MILLISECONDS.toNanos(millis);
        return ThreadLocalRandom.current().nextLong(nanos / 2, nanos + 1);
    }
}
