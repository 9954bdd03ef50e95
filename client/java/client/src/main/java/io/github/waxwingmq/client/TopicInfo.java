package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import java.time.Duration;
import java.time.Instant;
import java.util.List;

/**
 * A topic's settings and size. {@link TopicSettings} explains the settings; a limit of zero means none.
 *
 * @param records in all partitions, including those that compaction has removed
 * @param bytes on the responding node's disk, after compression
 * @param tieredBytes only in tiered storage, and not part of {@code bytes}
 */
public record TopicInfo(
        String name,
        Instant created,
        String createdBy,
        int partitions,
        Duration maxAge,
        long maxBytes,
        long maxRecords,
        long maxMessageBytes,
        Duration maxEventAhead,
        boolean queue,
        boolean compact,
        Duration minAge,
        Duration tombstoneAge,
        Duration compactWithin,
        boolean appendTime,
        boolean tiered,
        Duration localAge,
        boolean isProtected,
        long records,
        long bytes,
        long tieredBytes,
        List<Offsets> offsets) {

    /**
     * A partition's range.
     *
     * @param low the first readable offset
     * @param next the offset that the next record gets
     */
    public record Offsets(int partition, long low, long next) {}

    static TopicInfo from(Keys keys) {
        return new TopicInfo(
                keys.getString("name"),
                keys.getTime("created"),
                keys.getString("created_by"),
                keys.getInt("partitions"),
                keys.getDuration("max_age"),
                keys.getLong("max_bytes"),
                keys.getLong("max_records"),
                keys.getLong("max_message_bytes"),
                keys.getDuration("max_event_ahead"),
                keys.getBoolean("queue"),
                keys.getBoolean("compact"),
                keys.getDuration("min_age"),
                keys.getDuration("tombstone_age"),
                keys.getDuration("compact_within"),
                keys.getBoolean("append_time"),
                keys.getBoolean("tiered"),
                keys.getDuration("local_age"),
                keys.getBoolean("protected"),
                keys.getLong("records"),
                keys.getLong("bytes"),
                keys.getLong("tiered_bytes"),
                keys.getMaps("offsets", TopicInfo::offsetsFrom));
    }

    private static Offsets offsetsFrom(Keys keys) {
        return new Offsets(keys.getInt("partition"), keys.getLong("low"), keys.getLong("next"));
    }
}
