package io.github.waxwingmq.client;

import java.time.Instant;
import org.jspecify.annotations.Nullable;

/**
 * A record that the broker has accepted for later.
 *
 * @param id names the record for {@link WaxwingClient#cancelScheduled}
 * @param due when it is published; null for the duplicate of a record that no longer waits
 * @param duplicate an earlier call with the same idempotency key has scheduled it
 */
public record Scheduled(long id, String topic, @Nullable Instant due, boolean duplicate) {}
