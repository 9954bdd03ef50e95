package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.RejectException;
import java.lang.reflect.Type;
import org.jspecify.annotations.Nullable;

/**
 * Converts bodies other than {@code byte[]} and {@code String}. Define a bean to use another format than JSON. Many
 * threads call it at once.
 */
public interface BodyConverter {
    /**
     * Returns the value in a body.
     *
     * @throws RejectException if the body is invalid, which makes its record dead. After any other exception the record
     *     is retried.
     */
    @Nullable
    Object read(byte[] body, Type type);

    /** Returns the body for a value, or throws IllegalArgumentException. */
    byte[] write(Object value);
}
