package io.github.waxwingmq.client;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/** A subscription's position after the last received record of each partition. It needs the link's lock. */
final class Cursors {
    /** The protocol's limit for one SUBSCRIBE. */
    private static final int LISTED_MAX = 10_000;

    /** An encoded cursor, without its topic's name. */
    private static final int CURSOR_BYTES = 45;

    private record Key(String topic, int partition) {
        static Key of(Cursor cursor) {
            return new Key(cursor.topic(), cursor.partition());
        }
    }

    private final Consumer<WaxwingException> onGap;
    private final Map<Key, Cursor> cursors = new LinkedHashMap<>();

    /** The partitions whose cursors did not fit into SUBSCRIBE. They come again from their first record. */
    private final Set<Key> unlisted = new HashSet<>();

    /** For a subscription that stops at the end: the partitions that have not reached it. */
    private @Nullable Map<Key, Long> ends;

    Cursors(Consumer<WaxwingException> onGap) {
        this.onGap = onGap;
    }

    boolean hasReachedEnd() {
        return ends != null && ends.isEmpty();
    }

    /** Returns the cursors that fit into {@code room} bytes of a SUBSCRIBE, and notes the others. */
    List<Object> encode(long room) {
        List<Object> listed = new ArrayList<>();
        long bytes = 0;
        unlisted.clear();
        for (Cursor cursor : cursors.values()) {
            bytes += CURSOR_BYTES + cursor.topic().length();
            if (bytes <= room && listed.size() < LISTED_MAX) {
                listed.add(List.of(cursor.topic(), cursor.partition(), cursor.incarnation(), cursor.offset()));
            } else {
                unlisted.add(Key.of(cursor));
            }
        }
        return listed;
    }

    /** Handles the first SUBSCRIBED. The events about the caller's cursors would come too late to stop at the end. */
    void begin(List<Frames.Position> assignments, boolean stopAtEnd) {
        Map<String, Long> incarnations = new HashMap<>();
        assignments.forEach(
                each -> incarnations.put(each.cursor().topic(), each.cursor().incarnation()));
        for (Cursor cursor : List.copyOf(cursors.values())) {
            if (!unlisted.contains(Key.of(cursor))
                    && cursor.incarnation() != incarnations.getOrDefault(cursor.topic(), -1L)) {
                onDeleted(cursor.topic(), cursor.incarnation());
            }
        }

        if (stopAtEnd) {
            ends = new HashMap<>(assignments.stream()
                    .collect(Collectors.toMap(each -> Key.of(each.cursor()), Frames.Position::end)));
        }
    }

    /** Handles each assignment of a SUBSCRIBED. */
    void assign(Cursor start) {
        Key key = Key.of(start);
        Cursor known = cursors.get(key);

        // The broker cannot report what has happened at a cursor that it has not seen.
        if (known != null && unlisted.contains(key)) {
            if (known.incarnation() == start.incarnation()) {
                onTrimmed(start.topic(), start.partition(), start.offset());
            } else {
                onDeleted(start.topic(), known.incarnation());
            }
        }

        // An existing cursor stays, so that the event about a gap survives another reconnect.
        advance(cursors.getOrDefault(key, start));
    }

    /** Handles a partition that joins later. */
    void onAssigned(String topic, int partition, long incarnation) {
        Cursor known = cursors.get(new Key(topic, partition));
        if (known != null && known.incarnation() == incarnation) {
            return;
        }

        if (known != null) {
            onDeleted(topic, known.incarnation());
        }
        advance(new Cursor(topic, partition, incarnation, 0));
    }

    void advance(Cursor next) {
        Key key = Key.of(next);
        long offset = Math.max(next.offset(), repeatsBelow(key, next.incarnation()));
        cursors.put(key, new Cursor(next.topic(), next.partition(), next.incarnation(), offset));

        if (ends != null && offset >= ends.getOrDefault(key, Long.MAX_VALUE)) {
            ends.remove(key);
        }
    }

    /** Returns the first offset of a run's partition that the reader does not have yet. */
    long firstWanted(Frames.Run run) {
        return repeatsBelow(new Key(run.topic(), run.partition()), run.incarnation());
    }

    /** Returns the offset in a run's partition at which reading stops. */
    long endOf(Frames.Run run) {
        return ends == null ? Long.MAX_VALUE : ends.getOrDefault(new Key(run.topic(), run.partition()), 0L);
    }

    private long repeatsBelow(Key key, long incarnation) {
        Cursor known = unlisted.contains(key) ? cursors.get(key) : null;
        return known != null && known.incarnation() == incarnation ? known.offset() : 0;
    }

    void onTrimmed(String topic, int partition, long next) {
        Key key = new Key(topic, partition);
        Cursor known = cursors.get(key);
        if (known != null && next <= repeatsBelow(key, known.incarnation())) {
            return;
        }

        onGap.accept(new WaxwingException(
                ErrorCode.TRIMMED,
                "the records of " + topic + "/" + partition + " before offset " + next + " are gone"));
        if (known != null) {
            advance(new Cursor(topic, partition, known.incarnation(), next));
        }
    }

    void onDeleted(String topic, long incarnation) {
        if (forget(cursor -> cursor.topic().equals(topic) && cursor.incarnation() == incarnation)) {
            onGap.accept(new WaxwingException(ErrorCode.RECREATED, "topic " + topic + " was deleted"));
        }
    }

    void onDenied(String topic) {
        forget(cursor -> cursor.topic().equals(topic));
        onGap.accept(new WaxwingException(ErrorCode.DENIED, "the policy no longer allows reading " + topic));
    }

    void onOtherCluster() {
        cursors.keySet().stream()
                .map(Key::topic)
                .distinct()
                .forEach(topic -> onGap.accept(
                        new WaxwingException(ErrorCode.RECREATED, "the cluster of topic " + topic + " was replaced")));
        forget(cursor -> true);
    }

    private boolean forget(Predicate<Cursor> matches) {
        boolean any = cursors.values().removeIf(matches);
        if (any && ends != null) {
            ends.keySet().retainAll(cursors.keySet());
        }
        return any;
    }
}
