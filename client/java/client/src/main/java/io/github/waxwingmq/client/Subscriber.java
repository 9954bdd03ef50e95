package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import org.jspecify.annotations.Nullable;

/** A subscription: it buffers records as far as its credit allows, and resumes at its cursors. */
final class Subscriber extends Registration implements Subscription {
    private static final long WINDOW_BYTES = 4 << 20;

    /** Decoded records take more memory than their bytes, so their number has a limit too. */
    private static final long WINDOW_RECORDS = 32 << 10;

    /** The other fields of SUBSCRIBE, with the most and longest patterns. */
    private static final int OTHER_FIELDS_BYTES = 20_000;

    /** Follows the records of a frame in the queue. Reaching it frees that frame's credit. */
    private record Cost(long bytes, long records) {}

    private final List<String> patterns;
    private final SubscribeOptions options;
    private final LinkLock.Signal readable;

    // Guarded by the link's lock.

    /** Messages, gaps and costs, in the order of arrival. */
    private final Deque<Object> queue = new ArrayDeque<>();

    private final Cursors cursors = new Cursors(queue::add);
    private long bufferedBytes;
    private long bufferedRecords;
    private long creditBytes;
    private long creditRecords;

    /** Null until the first registration is accepted. */
    private @Nullable String cluster;

    Subscriber(Link link, List<String> patterns, SubscribeOptions options) {
        super(link, "subscribe to " + String.join(", ", patterns));
        this.patterns = List.copyOf(patterns);
        this.options = options;
        this.readable = link.lock.newSignal();

        for (Cursor cursor : options.cursors) {
            if (options.partition == OutgoingRecord.ANY || options.partition == cursor.partition()) {
                Arguments.notNegative("the offset of a cursor", cursor.offset());
                cursors.advance(cursor);
            }
        }
    }

    @Override
    Outbound register(Connection next) {
        if (cluster != null && !cluster.equals(next.info.cluster())) {
            onOtherCluster();
        }

        // On resuming, a partition without a cursor was created since the start, so none of its records is skipped.
        Start start = cluster == null ? options.start : Start.earliest();
        creditBytes = Math.max(WINDOW_BYTES - bufferedBytes, 0);
        creditRecords = Math.max(WINDOW_RECORDS - bufferedRecords, 0);

        List<Object> listed = cursors.encode(next.limits.frameBytes() - OTHER_FIELDS_BYTES);
        return Outbound.of(
                Kind.SUBSCRIBE,
                sub,
                patterns,
                start.kind,
                start.value,
                creditBytes,
                creditRecords,
                listed,
                Outbound.LINEARIZABLE,
                options.partition != OutgoingRecord.ANY,
                Math.max(options.partition, 0));
    }

    /** A restored cluster may have other records at the same offsets, so reading starts again at its first records. */
    private void onOtherCluster() {
        if (options.gapHandler == null) {
            connection = null;
            end(new WaxwingException(
                    ErrorCode.WRONG_CLUSTER, "the cluster was replaced, and offsets may differ; subscribe again"));
        } else {
            cursors.onOtherCluster();
        }
    }

    @Override
    void onAccepted(Object response) {
        List<Frames.Position> assignments = ((Frames.Subscribed) response).assignments();
        if (cluster == null) {
            cursors.begin(assignments, options.stopAtEnd);
        }
        cluster = requireNonNull(connection).info.cluster();

        assignments.forEach(assignment -> cursors.assign(assignment.cursor()));
        grantCredit();
        onProgress();
    }

    @Override
    void onMessage(Frames.Addressed message) {
        if (message instanceof Frames.Records records) {
            onRecords(records);
        } else if (message instanceof Frames.Event event) {
            onEvent(event);
        }
        onProgress();
    }

    private void onRecords(Frames.Records frame) {
        for (Frames.RunRecords each : frame.runs()) {
            Frames.Run run = each.run();
            long from = Math.max(cursors.firstWanted(run) - run.offset(), 0);
            long to = Math.min(cursors.endOf(run) - run.offset(), each.records().size());
            for (long i = from; i < to; i++) {
                queue.add(new Message(each.records().get((int) i), run, (int) i));
            }
        }

        queue.add(new Cost(frame.bytes(), frame.records()));
        bufferedBytes += frame.bytes();
        bufferedRecords += frame.records();
        creditBytes -= frame.bytes();
        creditRecords -= frame.records();
        frame.positions().forEach(position -> cursors.advance(position.cursor()));
    }

    private void onEvent(Frames.Event event) {
        switch (event.type()) {
            case Frames.Event.ASSIGNED -> cursors.onAssigned(event.topic(), event.partition(), event.value());
            case Frames.Event.GAP -> cursors.onTrimmed(event.topic(), event.partition(), event.value());
            case Frames.Event.RECREATED -> cursors.onDeleted(event.topic(), event.value());
            case Frames.Event.DENIED -> cursors.onDenied(event.topic());
            case Frames.Event.LIMITED ->
                queue.add(new WaxwingException(
                        ErrorCode.LIMIT, event.value() + " new partitions are left out: " + event.text()));
            default -> {}
        }
    }

    private void onProgress() {
        if (cursors.hasReachedEnd()) {
            end(WaxwingException.closed());
        }
        readable.signalAll();
    }

    /** Sends new credit once half of the window is free, in bytes or in records. */
    private void grantCredit() {
        long bytes = Math.max(WINDOW_BYTES - bufferedBytes - creditBytes, 0);
        long records = Math.max(WINDOW_RECORDS - bufferedRecords - creditRecords, 0);
        if (accepted && (bytes >= WINDOW_BYTES / 2 || records >= WINDOW_RECORDS / 2)) {
            requireNonNull(connection).tell(Outbound.of(Kind.CREDIT, sub, bytes, records));
            creditBytes += bytes;
            creditRecords += records;
        }
    }

    @Override
    public @Nullable Message take() {
        return poll(Arguments.FOREVER);
    }

    @Override
    public @Nullable Message poll(Duration timeout) {
        long deadline =
                System.nanoTime() + Arguments.waitTime("the timeout", timeout).toNanos();
        while (true) {
            Object next = awaitNext(deadline);
            if (!(next instanceof WaxwingException gap)) {
                return (Message) next;
            }
            if (options.gapHandler == null) {
                throw gap.during(operation);
            }
            options.gapHandler.accept(gap);
        }
    }

    /** Returns a message or a gap, and null at the deadline or the end. Buffered records come before an error. */
    private @Nullable Object awaitNext(long deadline) {
        link.lock.lock();
        try {
            while (true) {
                Object next = queue.poll();
                if (next instanceof Cost cost) {
                    bufferedBytes -= cost.bytes();
                    bufferedRecords -= cost.records();
                    grantCredit();
                } else if (next != null) {
                    return next;
                } else if (ended != null && ended.code() != ErrorCode.CLOSED) {
                    throw ended.during(operation);
                } else if (ended != null || deadline - System.nanoTime() <= 0) {
                    return null;
                } else {
                    readable.awaitNanos(deadline - System.nanoTime());
                }
            }
        } catch (InterruptedException e) {
            throw WaxwingException.interrupted(e).during(operation);
        } finally {
            link.lock.unlock();
        }
    }

    @Override
    public Iterator<Message> iterator() {
        return new Iterator<>() {
            private @Nullable Message taken;

            @Override
            public boolean hasNext() {
                if (taken == null) {
                    taken = take();
                }
                return taken != null;
            }

            @Override
            public Message next() {
                if (!hasNext()) {
                    throw new NoSuchElementException("the subscription has ended");
                }

                Message message = requireNonNull(taken);
                taken = null;
                return message;
            }
        };
    }

    @Override
    void beginStop() {
        queue.clear();
        end(WaxwingException.closed());
    }

    @Override
    public void end(WaxwingException reason) {
        super.end(reason);
        readable.signalAll();
    }
}
