/** Encodings, certificates and threads. This package is not part of the stable API, and may change in any release. */
@NullMarked
package io.github.waxwingmq.client.internal;

import org.jspecify.annotations.NullMarked;
