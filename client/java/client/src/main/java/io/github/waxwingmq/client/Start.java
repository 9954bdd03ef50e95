package io.github.waxwingmq.client;

import java.time.Duration;
import java.time.Instant;

/** Where a subscription or a new group begins in each partition. */
public final class Start {
    private static final Start LATEST = new Start(0, 0);
    private static final Start EARLIEST = new Start(1, 0);

    // The fields start and value of SUBSCRIBE.
    final int kind;
    final long value;

    private Start(int kind, long value) {
        this.kind = kind;
        this.value = value;
    }

    /** Only records that are published from now on. */
    public static Start latest() {
        return LATEST;
    }

    /** The oldest record that is retained. */
    public static Start earliest() {
        return EARLIEST;
    }

    /** An offset. This needs exactly one partition. */
    public static Start offset(long offset) {
        return new Start(2, Arguments.notNegative("the offset", offset));
    }

    /** The first record that was appended at this time or later. */
    public static Start time(Instant time) {
        return new Start(3, Arguments.notNegative("the time", time.toEpochMilli()));
    }

    /** The last records of each partition. */
    public static Start last(long records) {
        return new Start(4, Arguments.notNegative("the number of records", records));
    }

    /** The first record that was appended this long ago or later, by the broker's clock. */
    public static Start ago(Duration age) {
        return new Start(5, Arguments.millis("the age", age));
    }
}
