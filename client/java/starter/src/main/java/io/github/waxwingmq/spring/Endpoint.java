package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.Worker;
import java.util.function.Function;

/**
 * A listener or a responder that can be started.
 *
 * @param description such as "the listener of group billing"
 * @param owner the names of its bean and its method
 */
record Endpoint(String description, String owner, Function<WaxwingClient, Worker> start) {}
