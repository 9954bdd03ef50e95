package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.function.Function;

/** Sends management requests, whose only field is a map. It takes the lock itself. */
final class Management {
    private final Link link;

    Management(Link link) {
        this.link = link;
    }

    /** The response shows every change that was acknowledged before. */
    Keys read(String operation, int kind, Map<String, ?> keys, Duration timeout) {
        Map<String, Object> all = new HashMap<>(keys);
        all.put("after", Outbound.LINEARIZABLE);
        return Call.run(
                link,
                operation,
                false,
                timeout,
                call -> call.ask(Outbound.of(kind, all), Call.Mode.READ, Keys.class, call::succeed));
    }

    Keys read(String operation, int kind, Map<String, ?> keys) {
        return read(operation, kind, keys, link.timeout);
    }

    /** Sends a change that may safely be repeated after a lost response. */
    Keys change(String operation, int kind, Map<String, ?> keys) {
        return Call.run(
                link,
                operation,
                true,
                link.timeout,
                call -> call.ask(Outbound.of(kind, keys), Call.Mode.REPEATABLE, Keys.class, call::succeed));
    }

    /** Sends a removal once. A repeat could remove what was made since, or report NOT_FOUND for its own success. */
    void remove(String operation, int kind, Map<String, ?> keys) {
        Call.run(
                link,
                operation,
                true,
                link.timeout,
                call -> call.ask(Outbound.of(kind, keys), Call.Mode.ONCE, Object.class, call::succeed));
    }

    /** Sends changes one after the other, as one call. Returns the sum of their counts. */
    long changeAll(String operation, int kind, List<Map<String, ?>> requests) {
        return Call.<Long>run(
                link, operation, true, link.timeout, call -> changeNext(call, kind, requests.iterator(), 0));
    }

    private static void changeNext(Call<Long> call, int kind, Iterator<Map<String, ?>> requests, long count) {
        if (!requests.hasNext()) {
            call.succeed(count);
            return;
        }

        call.ask(Outbound.of(kind, requests.next()), Call.Mode.REPEATABLE, Keys.class, response -> {
            // A later failure does not undo this part.
            call.setUncertain(true);
            changeNext(call, kind, requests, count + response.getLong("count"));
        });
    }

    /**
     * Returns all entries of a list. The timeout applies to each page.
     *
     * @param continuation returns the key {@code from} that continues after an entry
     */
    <T> List<T> list(
            String operation,
            int kind,
            Map<String, ?> keys,
            String listKey,
            Function<Keys, T> decode,
            Function<T, Object> continuation) {
        Map<String, Object> request = new HashMap<>(keys);
        List<T> all = new ArrayList<>();
        while (true) {
            Keys page = read(operation, kind, request);
            List<T> entries = page.getMaps(listKey, decode);
            all.addAll(entries);
            if (entries.isEmpty() || !page.getBoolean("more")) {
                return Collections.unmodifiableList(all);
            }
            request.put("from", continuation.apply(entries.get(entries.size() - 1)));
        }
    }
}
