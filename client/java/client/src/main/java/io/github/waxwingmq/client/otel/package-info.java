/** Tracing with OpenTelemetry. The application must bring {@code opentelemetry-api}. */
@NullMarked
package io.github.waxwingmq.client.otel;

import org.jspecify.annotations.NullMarked;
