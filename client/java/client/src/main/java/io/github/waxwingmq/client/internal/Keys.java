package io.github.waxwingmq.client.internal;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** A decoded map. A missing key has its type's zero value, and a wrong type throws IllegalArgumentException. */
public final class Keys {
    private final Map<?, ?> values;

    public Keys(Map<?, ?> values) {
        this.values = values;
    }

    public boolean has(String key) {
        return values.get(key) != null;
    }

    public long getLong(String key) {
        return get(key, Number.class, 0L).longValue();
    }

    public int getInt(String key) {
        return Math.toIntExact(getLong(key));
    }

    public double getDouble(String key) {
        return get(key, Number.class, 0.0).doubleValue();
    }

    public boolean getBoolean(String key) {
        return get(key, Boolean.class, false);
    }

    public String getString(String key) {
        return get(key, String.class, "");
    }

    public byte[] getBytes(String key) {
        return get(key, byte[].class, new byte[0]);
    }

    public Instant getTime(String key) {
        return get(key, Instant.class, Instant.EPOCH);
    }

    public Duration getDuration(String key) {
        return Duration.ofMillis(getLong(key));
    }

    public Keys getMap(String key) {
        return new Keys(get(key, Map.class, Map.of()));
    }

    public <T> List<T> getList(String key, Class<T> type) {
        List<?> list = get(key, List.class, List.of());
        return list.stream().map(element -> cast(key, element, type)).toList();
    }

    public <T> List<T> getMaps(String key, Function<Keys, T> element) {
        return getList(key, Map.class).stream()
                .map(map -> element.apply(new Keys(map)))
                .toList();
    }

    private <T> T get(String key, Class<T> type, T zero) {
        Object value = values.get(key);
        return value == null ? zero : cast(key, value, type);
    }

    private static <T> T cast(String key, @Nullable Object value, Class<T> type) {
        if (!type.isInstance(value)) {
            throw new IllegalArgumentException("the value of \"" + key + "\" is not a " + type.getSimpleName());
        }
        return type.cast(value);
    }
}
