package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import java.time.Instant;

/**
 * A record that waits in the broker until it is due.
 *
 * @param held why it was not published when it was due, or ""
 */
public record ScheduledRecord(
        long id, String topic, int partition, Instant due, Instant created, String publisher, String held) {
    static ScheduledRecord from(Keys keys) {
        return new ScheduledRecord(
                keys.getLong("id"),
                keys.getString("topic"),
                keys.getInt("partition"),
                keys.getTime("due"),
                keys.getTime("created"),
                keys.getString("publisher"),
                keys.getString("held"));
    }
}
