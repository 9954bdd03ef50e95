/** Starts a real broker for a test. The extension needs JUnit Jupiter 5 or later. */
@NullMarked
package io.github.waxwingmq.client.testing;

import org.jspecify.annotations.NullMarked;
