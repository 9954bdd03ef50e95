package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.util.Arrays;
import org.jspecify.annotations.Nullable;

/**
 * A record header. Names may repeat, and a null value differs from an empty one.
 *
 * @param name any text; names that begin with {@code waxwing-} are reserved
 * @param value any bytes, which are not copied
 */
@SuppressWarnings("ArrayRecordComponent") // equals, hashCode and toString use the content.
public record Header(String name, byte @Nullable [] value) {
    /** Checks that there is a name. */
    public Header {
        requireNonNull(name, "name");
    }

    /** Returns a header whose value is UTF-8 text. */
    public static Header of(String name, String value) {
        return new Header(name, value.getBytes(UTF_8));
    }

    /** Returns the value as UTF-8 text, or null if it is null. */
    public @Nullable String text() {
        return value == null ? null : new String(value, UTF_8);
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof Header header && name.equals(header.name) && Arrays.equals(value, header.value);
    }

    @Override
    public int hashCode() {
        return 31 * name.hashCode() + Arrays.hashCode(value);
    }

    @Override
    public String toString() {
        return name + "=" + text();
    }
}
