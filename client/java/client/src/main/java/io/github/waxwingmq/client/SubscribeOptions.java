package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.util.Collection;
import java.util.List;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** The options of a {@link Subscription}. They are immutable: each {@code with} method returns a copy. */
public final class SubscribeOptions {
    final Start start;
    final List<Cursor> cursors;
    final int partition;
    final boolean stopAtEnd;
    final @Nullable Consumer<WaxwingException> gapHandler;

    private SubscribeOptions(
            Start start,
            List<Cursor> cursors,
            int partition,
            boolean stopAtEnd,
            @Nullable Consumer<WaxwingException> gapHandler) {
        this.start = start;
        this.cursors = cursors;
        this.partition = partition;
        this.stopAtEnd = stopAtEnd;
        this.gapHandler = gapHandler;
    }

    /** Reads all partitions from a start. */
    public static SubscribeOptions from(Start start) {
        return new SubscribeOptions(requireNonNull(start, "start"), List.of(), OutgoingRecord.ANY, false, null);
    }

    /** Continues at cursors, of which each partition's last one counts. Other partitions are read from the earliest. */
    public static SubscribeOptions from(Collection<Cursor> cursors) {
        return new SubscribeOptions(Start.earliest(), List.copyOf(cursors), OutgoingRecord.ANY, false, null);
    }

    /** Reads only this partition of each topic. */
    public SubscribeOptions withPartition(int partition) {
        Arguments.notNegative("partition", partition);
        return new SubscribeOptions(start, cursors, partition, stopAtEnd, gapHandler);
    }

    /** Ends after the records that existed at the start. */
    public SubscribeOptions withStopAtEnd() {
        return new SubscribeOptions(start, cursors, partition, true, gapHandler);
    }

    /**
     * Calls a handler in the reading thread when records will not come, instead of throwing. The codes are {@code
     * TRIMMED}, {@code RECREATED}, {@code DENIED} and {@code LIMIT}.
     */
    public SubscribeOptions withGapHandler(Consumer<WaxwingException> handler) {
        return new SubscribeOptions(start, cursors, partition, stopAtEnd, requireNonNull(handler, "handler"));
    }
}
