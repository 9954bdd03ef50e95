package io.github.waxwingmq.client;

/**
 * The result of a readiness probe.
 *
 * @param ok the client reaches a cluster with a majority
 * @param reason why it does not, or ""
 */
public record Health(boolean ok, String reason) {}
