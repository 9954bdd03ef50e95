/** The Java client of the Waxwing message broker. Start with {@link io.github.waxwingmq.client.WaxwingClient}. */
@NullMarked
package io.github.waxwingmq.client;

import org.jspecify.annotations.NullMarked;
