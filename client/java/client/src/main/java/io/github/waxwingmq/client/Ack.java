package io.github.waxwingmq.client;

import java.time.Instant;

/**
 * Where a record is stored. It is durable on a majority of the nodes.
 *
 * @param timestamp when the broker appended it
 * @param duplicate an earlier call with the same idempotency key has stored it
 */
public record Ack(String topic, int partition, long offset, Instant timestamp, boolean duplicate) {}
