package io.github.waxwingmq.client;

import io.github.waxwingmq.client.TopicQueue.Batch;
import io.github.waxwingmq.client.TopicQueue.Entry;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.IntStream;

/**
 * Publishes records in batches, each exactly once and in order, by the rules under "Producers" in PROTOCOL.md. All
 * methods need the link's lock.
 */
final class Producer implements Link.User {
    /** How long a topic's number of partitions is trusted. */
    static final long LAYOUT_NANOS = TimeUnit.SECONDS.toNanos(30);

    private static final int FRAME_BATCHES_MAX = 1024;

    /** The other fields of a batch, with the longest topic name. */
    private static final int BATCH_OVERHEAD_BYTES = 320;

    private static final long BACKOFF_MILLIS_MAX = 1000;

    private final Link link;
    private final PublishBuffer buffer;
    private final boolean compresses;
    private final Runnable send = this::send;

    /** In the order in which they were last resolved. */
    private final Map<String, TopicQueue> topics = new LinkedHashMap<>();

    /** The topics that have records, in the order of their next turn. */
    private final Set<TopicQueue> busy = new LinkedHashSet<>();

    private ProducerId id = new ProducerId();

    Producer(Link link, PublishBuffer buffer, boolean compresses) {
        this.link = link;
        this.buffer = buffer;
        this.compresses = compresses;
    }

    /** Queues a record whose room in the buffer is reserved. Returns the action that aborts it. */
    Consumer<WaxwingException> publish(Part part, long deadline, Completion<Ack> completion) {
        TopicQueue topic = topicOf(part.topic());
        Entry entry = new Entry(part, deadline, completion);
        if (busy.isEmpty()) {
            link.hold(this);
        }
        busy.add(topic);
        topic.add(entry);

        // Otherwise the response to the batches in flight sends this record.
        if (topic.batches.isEmpty()) {
            sendSoon();
        }
        return reason -> topic.fail(List.of(entry), reason, entry.sent);
    }

    /** Returns the buffered bytes that wait for full queues, apart from one topic's. */
    long blockedBytesBesides(String name) {
        return busy.stream()
                .filter(topic -> topic.lastFailure != null
                        && topic.lastFailure.code() == ErrorCode.OVERLOADED
                        && !topic.name.equals(name))
                .mapToLong(TopicQueue::bufferedBytes)
                .sum();
    }

    private TopicQueue topicOf(String name) {
        TopicQueue known = topics.get(name);
        if (known != null) {
            return known;
        }

        // Idle topics are forgotten, so that the map does not grow without limit.
        long now = System.nanoTime();
        for (Iterator<TopicQueue> oldest = topics.values().iterator(); oldest.hasNext(); ) {
            TopicQueue topic = oldest.next();
            if (busy.contains(topic) || topic.knownUntil - now > 0) {
                break;
            }
            oldest.remove();
        }

        TopicQueue created = new TopicQueue(name, buffer);
        topics.put(name, created);
        return created;
    }

    @Override
    public void onConnected(Connection connection) {
        busy.forEach(topic -> topic.paused = false);
        sendSoon();
    }

    @Override
    public void onTick(long now) {
        if (!link.isThrottled(now)) {
            for (TopicQueue topic : List.copyOf(busy)) {
                topic.abandon(
                        entry -> now - entry.deadline >= 0,
                        () -> WaxwingException.timedOut(link.problem() != null ? link.problem() : topic.lastFailure));
                releaseIfIdle(topic);
            }
        }

        // Other requests may have filled the window, and their responses do not wake the producer.
        sendSoon();
    }

    @Override
    public void end(WaxwingException reason) {
        for (TopicQueue topic : List.copyOf(busy)) {
            topic.abandon(entry -> true, () -> reason);
            releaseIfIdle(topic);
        }
    }

    private void releaseIfIdle(TopicQueue topic) {
        if (topic.isIdle() && busy.remove(topic) && busy.isEmpty()) {
            link.release(this);
        }
    }

    private void sendSoon() {
        Connection connection = link.connection();
        if (connection != null && !busy.isEmpty()) {
            connection.beforeNextWrite(send);
        }
    }

    /** Makes each busy topic's next batches, and sends all that are not in flight, in few frames. */
    private void send() {
        Connection connection = link.connection();
        if (connection == null) {
            return;
        }

        Frame frame = new Frame(connection);
        for (TopicQueue topic : List.copyOf(busy)) {
            // Beyond the window the broker stops reading, and other requests would wait too.
            if (connection.unansweredBytes() + frame.bytes >= connection.limits.windowBytes() / 2) {
                break;
            }
            if (topic.paused || topic.resolving) {
                continue;
            }

            if (topic.batches.isEmpty()) {
                prepare(topic, connection);
            }
            for (Batch batch : topic.batches) {
                if (!batch.inFlight) {
                    frame = frame.with(batch);
                }
            }
            releaseIfIdle(topic);
        }
        frame.send();
    }

    private void prepare(TopicQueue topic, Connection connection) {
        if (topic.knownUntil - System.nanoTime() > 0) {
            topic.makeBatches(id, connection.limits);
        } else {
            resolve(topic, connection);
        }

        // The other topics go first next time.
        busy.remove(topic);
        busy.add(topic);
    }

    /** Asks for the topic's incarnation and partitions. The broker creates the topic if its policy says so. */
    private void resolve(TopicQueue topic, Connection connection) {
        topic.resolving = true;
        Consumer<Frames.TopicsResolved> onResolved = response -> {
            topic.resolving = false;
            topic.setLayout(response.topics().get(0), System.nanoTime() + LAYOUT_NANOS);
            if (topics.remove(topic.name, topic)) {
                topics.put(topic.name, topic);
            }
            sendSoon();
        };

        Outbound request = Outbound.of(Kind.TOPIC_RESOLVE, List.of(topic.name), true, Outbound.LINEARIZABLE);
        connection.ask(request, Frames.TopicsResolved.class, onResolved, failure -> {
            topic.resolving = false;
            if (failure.error().isTransient() || failure.error().isUnknown()) {
                pause(topic, failure.error());
            } else {
                topic.failWaiting(failure.error());
                releaseIfIdle(topic);
            }
        });
    }

    /** One PUBLISH frame. */
    private final class Frame {
        private final Connection connection;
        private final List<Batch> batches = new ArrayList<>();
        private final List<Object> encoded = new ArrayList<>();
        private int bytes;

        Frame(Connection connection) {
            this.connection = connection;
        }

        /** Adds a batch. If it does not fit, this frame is sent, and the result is a new one. */
        Frame with(Batch batch) {
            List<Part> parts = batch.parts();
            int size = (int) Part.totalBytes(parts) + BATCH_OVERHEAD_BYTES;

            // A frame has one producer ID, and a retried batch may still have an older one than the others.
            boolean full = batches.size() == FRAME_BATCHES_MAX || bytes + size > connection.limits.frameBytes();
            if (!batches.isEmpty() && (full || batches.get(0).producer != batch.producer)) {
                send();
                return new Frame(connection).with(batch);
            }

            TopicQueue topic = batch.topic();
            Supplier<byte[]> blob = () -> compresses && connection.acceptsZstd
                    ? topic.compressor.compress(Part.concatenate(parts))
                    : Part.concatenate(parts);

            // The second sequence is the field "acked": no earlier batch of this partition will be repeated.
            encoded.add(List.of(
                    topic.name,
                    batch.partition,
                    topic.layout.incarnation(),
                    batch.epoch,
                    batch.sequence,
                    batch.sequence,
                    false,
                    0,
                    parts.size(),
                    blob));
            batches.add(batch);
            batch.inFlight = true;
            bytes += size;
            return this;
        }

        void send() {
            if (batches.isEmpty()) {
                return;
            }

            Outbound request = Outbound.of(Kind.PUBLISH, batches.get(0).producer.bytes, false, encoded)
                    .withRecordBytes(bytes);
            connection.ask(request, Frames.Published.class, this::onPublished, failure -> {
                batches.forEach(batch -> onOutcome(batch, () -> onFailed(batch, failure)));
                sendSoon();
            });
        }

        private void onPublished(Frames.Published response) {
            Map<Integer, Frames.Failure> failures = new HashMap<>();
            response.errors().forEach(failure -> failures.put(failure.part(), failure));

            for (int i = 0; i < batches.size(); i++) {
                Batch batch = batches.get(i);
                Frames.Failure failure = i < response.batches().size() ? failures.get(i) : missingOutcome();
                int part = i;
                onOutcome(
                        batch,
                        failure == null
                                ? () -> onStored(batch, response.batches().get(part))
                                : () -> onFailed(batch, failure));
            }
            sendSoon();
        }
    }

    private static Frames.Failure missingOutcome() {
        return Frames.Failure.of(
                new UnknownOutcomeException(ErrorCode.MALFORMED, "the broker's response lacks a batch", null, false));
    }

    /** A batch is no longer listed if all its records have timed out meanwhile. */
    private void onOutcome(Batch batch, Runnable handle) {
        batch.inFlight = false;
        if (batch.topic().batches.contains(batch)) {
            handle.run();
            releaseIfIdle(batch.topic());
        }
    }

    private void onStored(Batch batch, Frames.StoredBatch stored) {
        TopicQueue topic = batch.topic();
        if (stored.duplicate() && !batch.uncertain) {
            changeId(batch);
            topic.drop(batch);
            topic.fail(batch.entries, ProducerId.sharedError(), false);
        } else {
            topic.acknowledge(batch, stored);
        }
    }

    /** Repeats a failed batch as it is, queues its records again, or fails them. */
    private void onFailed(Batch batch, Frames.Failure failure) {
        TopicQueue topic = batch.topic();
        WaxwingException error = failure.error();
        batch.uncertain |= error.isUnknown();

        if (error.isTransient() || error.isUnknown()) {
            pause(topic, error);
            if (!batch.uncertain) {
                topic.drop(batch);
                topic.requeue(batch.entries);
            }
            return;
        }

        ErrorCode code = error.code();
        if ((code == ErrorCode.INVALID || code == ErrorCode.TOO_LARGE) && failBlamedRecords(batch, failure.refused())) {
            return;
        }

        // NOT_FOUND may mean a missing partition.
        if (code == ErrorCode.RECREATED || code == ErrorCode.NOT_FOUND) {
            topic.knownUntil = System.nanoTime();
        }
        if (code == ErrorCode.FENCED || code == ErrorCode.SEQUENCE) {
            changeId(batch);
        }

        topic.drop(batch);
        boolean onlyNumbersWereWrong =
                code == ErrorCode.RECREATED || code == ErrorCode.FENCED || code == ErrorCode.SEQUENCE;
        if (onlyNumbersWereWrong && !batch.uncertain) {
            topic.requeue(batch.entries);
        } else {
            topic.fail(batch.entries, error, batch.uncertain);
        }
    }

    /** Fails only the records that the broker names, since others may have other callers. False if it names none. */
    private boolean failBlamedRecords(Batch batch, List<Frames.RefusedRecords> refused) {
        TopicQueue topic = batch.topic();
        List<Entry> entries = batch.entries;
        BitSet blamed = new BitSet();
        for (Frames.RefusedRecords group : refused) {
            BitSet positions = group.positions().get(0, entries.size());
            topic.fail(positions.stream().mapToObj(entries::get).toList(), group.reason(), batch.uncertain);
            blamed.or(positions);
        }
        if (blamed.isEmpty()) {
            return false;
        }

        List<Entry> others = IntStream.range(0, entries.size())
                .filter(i -> !blamed.get(i))
                .mapToObj(entries::get)
                .toList();
        if (batch.uncertain && !others.isEmpty()) {
            // The rest keeps the batch's numbers, so the broker takes it only if no earlier attempt was stored.
            batch.entries = others;
            topic.restartNumbering(batch);
        } else {
            topic.drop(batch);
            topic.requeue(others);
        }
        return true;
    }

    private void changeId(Batch batch) {
        if (batch.producer == id) {
            id = new ProducerId();
        }
    }

    private void pause(TopicQueue topic, WaxwingException reason) {
        topic.lastFailure = reason;
        if (topic.paused) {
            return;
        }

        long maxMillis = reason.code() == ErrorCode.OVERLOADED ? Backoff.OVERLOADED_MILLIS : BACKOFF_MILLIS_MAX;
        topic.paused = true;
        link.after(Backoff.nanos(topic.failures, maxMillis), () -> {
            topic.paused = false;
            sendSoon();
        });
        topic.failures++;
    }
}
