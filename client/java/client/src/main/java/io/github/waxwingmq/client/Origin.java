package io.github.waxwingmq.client;

import java.time.Instant;

/**
 * Where the broker has moved a record from. For a scheduled or restored record, the topic is its own. The origin of a
 * restored record is only the word of whoever restored it.
 *
 * @param reason why a dead letter has died; or it is "scheduled", or begins with "restored"
 * @param attempts how often the record had been delivered
 */
public record Origin(
        String topic, int partition, long offset, Instant timestamp, String publisher, String reason, long attempts) {}
