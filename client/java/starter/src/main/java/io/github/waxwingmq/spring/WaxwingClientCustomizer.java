package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.ClientBuilder;

/** As a bean, changes the client's builder after the {@code waxwing.*} properties were applied. */
@FunctionalInterface
public interface WaxwingClientCustomizer {
    /** Called once, before the client is built. */
    void customize(ClientBuilder builder);
}
