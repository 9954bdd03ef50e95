package io.github.waxwingmq.client;

import java.time.Instant;

/**
 * What a broker has told the client about its connection.
 *
 * @param identity the client's identity, as the broker sees it
 * @param node the broker's node ID
 * @param cluster the cluster ID
 * @param resumed the connection has resumed a TLS session
 * @param expires when the client's certificate expires
 */
public record ConnectionInfo(String identity, String node, String cluster, boolean resumed, Instant expires) {}
