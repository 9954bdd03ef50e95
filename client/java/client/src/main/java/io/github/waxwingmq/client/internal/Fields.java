package io.github.waxwingmq.client.internal;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * Reads the elements of a decoded array in order. A missing element or a wrong type throws IllegalArgumentException.
 * Further elements are ignored, because later protocol revisions may add them.
 */
public final class Fields {
    private final List<?> values;
    private int position;

    public Fields(@Nullable Object array) {
        if (!(array instanceof List<?> list)) {
            throw new IllegalArgumentException("a value is not an array");
        }
        this.values = list;
    }

    public boolean hasNext() {
        return position < values.size();
    }

    public Fields skip(int count) {
        position += count;
        return this;
    }

    public long nextLong() {
        return next(Long.class);
    }

    public int nextInt() {
        long value = nextLong();
        if (value < 0 || value > Integer.MAX_VALUE) {
            throw new IllegalArgumentException("field " + (position - 1) + " is out of range: " + value);
        }
        return (int) value;
    }

    public boolean nextBoolean() {
        return next(Boolean.class);
    }

    public String nextString() {
        return next(String.class);
    }

    public byte[] nextBytes() {
        return next(byte[].class);
    }

    public Fields nextArray() {
        return new Fields(next(List.class));
    }

    public Keys nextMap() {
        return new Keys(next(Map.class));
    }

    /** Reads a list. {@code element} consumes one of its elements in each call. */
    public <T> List<T> nextList(Function<Fields, T> element) {
        Fields elements = nextArray();
        List<T> list = new ArrayList<>(elements.values.size());
        while (elements.hasNext()) {
            list.add(element.apply(elements));
        }
        return list;
    }

    /** Reads a list of arrays. */
    public <T> List<T> nextArrays(Function<Fields, T> element) {
        return nextList(elements -> element.apply(elements.nextArray()));
    }

    private <T> T next(Class<T> type) {
        Object value = hasNext() ? values.get(position) : null;
        if (!type.isInstance(value)) {
            throw new IllegalArgumentException("field " + position + " is missing or not a " + type.getSimpleName());
        }

        position++;
        return type.cast(value);
    }
}
