package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.time.Duration;

/** Checks the arguments of public methods. A wrong one is a bug in the caller, and throws IllegalArgumentException. */
final class Arguments {
    private static final Duration YEAR = Duration.ofDays(365);

    /** Stands for "no limit". Adding it to {@link System#nanoTime} keeps differences meaningful. */
    static final Duration FOREVER = YEAR.multipliedBy(100);

    private Arguments() {}

    static long range(String name, long value, long min, long max) {
        if (value < min || value > max) {
            throw new IllegalArgumentException(name + " is " + value + "; it must be from " + min + " to " + max);
        }
        return value;
    }

    static long notNegative(String name, long value) {
        return range(name, value, 0, Long.MAX_VALUE);
    }

    static String notEmpty(String name, String value) {
        if (requireNonNull(value, name).isEmpty()) {
            throw new IllegalArgumentException(name + " is empty");
        }
        return value;
    }

    /** Checks a topic name, a pattern or a group name. The broker checks its grammar. */
    static String name(String kind, String value) {
        if (notEmpty(kind, value).length() > 255) {
            throw new IllegalArgumentException(kind + " has " + value.length() + " characters; the limit is 255");
        }
        return value;
    }

    static Duration delay(Duration delay) {
        if (delay.isNegative() || delay.compareTo(YEAR) > 0) {
            throw new IllegalArgumentException("the delay is " + delay + "; it must be from zero to 365 days");
        }
        return delay;
    }

    /** Checks a time to wait, which may be zero, and caps it so that it fits into nanoseconds. */
    static Duration waitTime(String name, Duration value) {
        if (value.isNegative()) {
            throw new IllegalArgumentException(name + " is " + value + "; it must not be negative");
        }
        return value.compareTo(FOREVER) > 0 ? FOREVER : value;
    }

    static Duration positive(String name, Duration value) {
        if (value.isZero()) {
            throw new IllegalArgumentException(name + " is zero; it must be positive");
        }
        return waitTime(name, value);
    }

    /** Rounds up, because the protocol reads 0 as "not set". */
    static long millis(String name, Duration value) {
        return waitTime(name, value).plusNanos(999_999).toMillis();
    }
}
