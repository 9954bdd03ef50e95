package io.github.waxwingmq.client;

import java.time.Duration;

/**
 * The settings to create or alter a topic with; docs/reference/settings.md explains each. They are immutable: each
 * method returns a copy. A setting that is not named keeps its value, and zero or false restores its default.
 */
public final class TopicSettings {
    private final Spec spec;

    private TopicSettings(Spec spec) {
        this.spec = spec;
    }

    /** Returns settings that name nothing. */
    public static TopicSettings defaults() {
        return new TopicSettings(Spec.EMPTY);
    }

    /** The number can only grow. Default: 1. */
    public TopicSettings partitions(int partitions) {
        return new TopicSettings(spec.withNumber("partitions", partitions));
    }

    /** Deletes records at this age. Default: no limit. */
    public TopicSettings maxAge(Duration age) {
        return new TopicSettings(spec.withDuration("max_age", age));
    }

    /** Limits the size of each partition. Default: no limit. */
    public TopicSettings maxBytes(long bytes) {
        return new TopicSettings(spec.withNumber("max_bytes", bytes));
    }

    /** Limits the records of each partition. Default: no limit. */
    public TopicSettings maxRecords(long records) {
        return new TopicSettings(spec.withNumber("max_records", records));
    }

    /** Rejects larger encoded records. Default: the broker's limit. */
    public TopicSettings maxMessageBytes(long bytes) {
        return new TopicSettings(spec.withNumber("max_message_bytes", bytes));
    }

    /** Rejects records whose event time is further ahead of the broker's clock. Default: no limit. */
    public TopicSettings maxEventAhead(Duration lead) {
        return new TopicSettings(spec.withDuration("max_event_ahead", lead));
    }

    /** Deletes the records that all groups have settled. */
    public TopicSettings queue(boolean queue) {
        return new TopicSettings(spec.with("queue", queue));
    }

    /** Keeps only the latest record of each key. */
    public TopicSettings compact(boolean compact) {
        return new TopicSettings(spec.with("compact", compact));
    }

    /** With compaction, a record replaces older ones only at this age. */
    public TopicSettings minAge(Duration age) {
        return new TopicSettings(spec.withDuration("min_age", age));
    }

    /** With compaction, how long a tombstone outlives the older records of its key. Default: a day. */
    public TopicSettings tombstoneAge(Duration age) {
        return new TopicSettings(spec.withDuration("tombstone_age", age));
    }

    /** Starts compaction when a record has this age. Default: no limit. */
    public TopicSettings compactWithin(Duration age) {
        return new TopicSettings(spec.withDuration("compact_within", age));
    }

    /** Shows Kafka clients the append time of records instead of their event time. */
    public TopicSettings appendTime(boolean appendTime) {
        return new TopicSettings(spec.with("append_time", appendTime));
    }

    /** Moves old records to tiered storage. */
    public TopicSettings tiered(boolean tiered) {
        return new TopicSettings(spec.with("tiered", tiered));
    }

    /** With tiered storage, records move at this age. Default: when a disk is half full. */
    public TopicSettings localAge(Duration age) {
        return new TopicSettings(spec.withDuration("local_age", age));
    }

    /** Refuses deletion, purging and a shorter retention. Only {@code waxwing topic unprotect} turns this off. */
    public TopicSettings protect() {
        return new TopicSettings(spec.with("protected", true));
    }

    Spec spec() {
        return spec;
    }

    @Override
    public String toString() {
        return spec.values().toString();
    }
}
