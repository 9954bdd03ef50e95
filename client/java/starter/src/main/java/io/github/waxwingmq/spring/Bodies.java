package io.github.waxwingmq.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.RejectException;
import java.io.UncheckedIOException;
import java.lang.reflect.Type;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Converts between bodies and the application's values. Bytes and text pass through unchanged. */
final class Bodies {
    private final Supplier<BodyConverter> converter;

    /** An application that sends only bytes and text needs no converter, so it is looked up at its first use. */
    Bodies(Supplier<BodyConverter> converter) {
        this.converter = converter;
    }

    /** Returns null for a tombstone. */
    @Nullable
    Object read(ReceivedRecord record, Type type) {
        byte[] body = record.body();
        if (body == null || type == byte[].class) {
            return body;
        }
        if (type != String.class) {
            return converter.get().read(body, type);
        }

        try {
            return record.text();
        } catch (UncheckedIOException e) {
            throw invalid(type, e);
        }
    }

    byte @Nullable [] write(@Nullable Object value) {
        if (value == null || value instanceof byte[]) {
            return (byte[]) value;
        }
        return value instanceof String text
                ? text.getBytes(UTF_8)
                : converter.get().write(value);
    }

    static RejectException invalid(Type type, Exception cause) {
        return new RejectException("the body is not a valid " + type.getTypeName() + ": " + cause.getMessage(), cause);
    }

    /** The fault is in the application, so its records must be retried, and not all die at once. */
    static IllegalStateException unreadableType(Type type, Exception cause) {
        return new IllegalStateException(
                "the JSON mapper cannot create a " + type.getTypeName() + ": " + cause.getMessage(), cause);
    }

    static IllegalArgumentException unwritable(Object value, Exception cause) {
        return new IllegalArgumentException(
                "the JSON mapper cannot write a " + value.getClass().getName() + ": " + cause.getMessage(), cause);
    }
}
