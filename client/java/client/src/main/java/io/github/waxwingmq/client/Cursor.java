package io.github.waxwingmq.client;

/**
 * A position from which a subscription can continue. You may store it.
 *
 * @param incarnation distinguishes the topic from an earlier or later one with the same name
 * @param offset of the next record to read
 */
public record Cursor(String topic, int partition, long incarnation, long offset) {}
