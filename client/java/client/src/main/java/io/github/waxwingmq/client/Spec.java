package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** Named settings in the form of the protocol's TopicSpec and GroupSpec. */
record Spec(Map<String, Object> values) {
    static final Spec EMPTY = new Spec(Map.of());

    private static final Set<Object> ZERO_VALUES = Set.of(0L, false, "", List.of());

    Spec with(String key, Object value) {
        Map<String, Object> changed = new TreeMap<>(values);
        changed.put(key, requireNonNull(value, key));
        return new Spec(changed);
    }

    Spec withNumber(String key, long value) {
        return with(key, Arguments.notNegative(key, value));
    }

    Spec withDuration(String key, Duration value) {
        return with(key, Arguments.millis(key, value));
    }

    /** Returns the keys of an alter request. The broker applies a zero value only if {@code reset} names it. */
    Map<String, Object> alterKeys(String name) {
        List<String> reset = values.keySet().stream()
                .filter(key -> ZERO_VALUES.contains(values.get(key)))
                .toList();
        return Map.of("name", name, "spec", values, "reset", reset);
    }
}
