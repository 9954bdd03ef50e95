package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Compressor;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The unacknowledged records of one topic. All methods need the link's lock.
 *
 * <p>A topic's next batches are made only when all previous ones have their outcome. So a failure never leaves later
 * batches in flight with numbers that the broker would refuse, and records that arrive meanwhile share a batch.
 */
final class TopicQueue {
    /** The most bytes in all batches of one topic together. */
    private static final long ROUND_BYTES = 1 << 20;

    /** A record without an outcome. */
    static final class Entry {
        final Part part;
        final long deadline;
        final Completion<Ack> completion;

        /** The record is in a batch that may reach the log. */
        boolean sent;

        boolean done;

        Entry(Part part, long deadline, Completion<Ack> completion) {
            this.part = part;
            this.deadline = deadline;
            this.completion = completion;
        }
    }

    /** Records of one partition, with the numbers by which the broker recognizes a repeat. */
    final class Batch {
        final int partition;
        final ProducerId producer;
        final long epoch;
        final long sequence;
        List<Entry> entries;
        boolean inFlight;

        /** An earlier attempt may be in the log, so the batch must keep its numbers. */
        boolean uncertain;

        Batch(int partition, ProducerId producer, Numbers numbers, List<Entry> entries) {
            this.partition = partition;
            this.producer = producer;
            this.epoch = numbers.epoch();
            this.sequence = numbers.sequence();
            this.entries = entries;
        }

        TopicQueue topic() {
            return TopicQueue.this;
        }

        List<Part> parts() {
            List<Part> parts = new ArrayList<>(entries.size());
            entries.forEach(entry -> parts.add(entry.part));
            return parts;
        }
    }

    record Numbers(ProducerId producer, long epoch, long sequence) {}

    final String name;
    final String operation;
    final Compressor compressor = new Compressor();
    final List<Batch> batches = new ArrayList<>();

    Frames.Layout layout = new Frames.Layout(0, 1);

    /** After this time the layout must be resolved again. */
    long knownUntil = System.nanoTime();

    boolean resolving;
    boolean paused;
    int failures;

    @Nullable
    WaxwingException lastFailure;

    private final PublishBuffer buffer;
    private final Deque<Entry> waiting = new ArrayDeque<>();

    /** Where each partition's next batch continues. A partition without an entry starts a new epoch. */
    private final Map<Integer, Numbers> numbers = new HashMap<>();

    private long keylessTurn = ThreadLocalRandom.current().nextInt(Integer.MAX_VALUE);
    private long bufferedBytes;

    TopicQueue(String name, PublishBuffer buffer) {
        this.name = name;
        this.operation = "publish to " + name;
        this.buffer = buffer;
    }

    boolean isIdle() {
        return waiting.isEmpty() && batches.isEmpty();
    }

    long bufferedBytes() {
        return bufferedBytes;
    }

    void add(Entry entry) {
        waiting.add(entry);
        bufferedBytes += entry.part.bytes().length + PublishBuffer.RECORD_OVERHEAD_BYTES;
    }

    /** After a long pause the broker may have forgotten the producer, so all partitions start new epochs. */
    void setLayout(Frames.Layout resolved, long validUntil) {
        layout = resolved;
        knownUntil = validUntil;
        numbers.clear();
    }

    /** Takes waiting records, and makes one numbered batch for each of their partitions. */
    void makeBatches(ProducerId producer, Frames.Limits limits) {
        Map<Integer, List<Entry>> byPartition = new HashMap<>();
        long room = Math.min(ROUND_BYTES, limits.batchBytes());
        int count = 0;
        keylessTurn++;

        for (Entry entry = waiting.peek(); entry != null; entry = waiting.peek()) {
            int bytes = entry.part.bytes().length;
            if (bytes > limits.recordBytes()) {
                fail(List.of(entry), tooLarge(bytes, limits), false);
            }

            // The first record is always taken, so that a large one cannot block the queue.
            if (!entry.done && count > 0 && (bytes > room || count >= limits.batchRecords())) {
                break;
            }

            waiting.remove();
            if (!entry.done) {
                int partition = entry.part.partitionAmong(layout.partitions(), keylessTurn);
                byPartition
                        .computeIfAbsent(partition, unused -> new ArrayList<>())
                        .add(entry);
                entry.sent = true;
                room -= bytes;
                count++;
            }
        }

        byPartition.forEach((partition, entries) -> {
            Numbers next = numbers.get(partition);
            if (next == null || next.producer() != producer) {
                next = new Numbers(producer, producer.nextEpoch(), 0);
            }
            batches.add(new Batch(partition, producer, next, entries));
            numbers.put(partition, new Numbers(producer, next.epoch(), next.sequence() + entries.size()));
        });
    }

    static WaxwingException tooLarge(int bytes, Frames.Limits limits) {
        return new WaxwingException(
                ErrorCode.TOO_LARGE,
                "the record has " + bytes + " bytes; the broker takes at most " + limits.recordBytes());
    }

    void acknowledge(Batch batch, Frames.StoredBatch stored) {
        batches.remove(batch);
        failures = 0;
        lastFailure = null;

        Instant timestamp = Instant.ofEpochMilli(stored.timeMillis());
        long offset = stored.offset();
        for (Entry entry : batch.entries) {
            if (finish(entry)) {
                entry.completion.succeed(new Ack(name, batch.partition, offset, timestamp, false));
            }
            offset++;
        }
    }

    /** Makes the partition's next batch start a new epoch, after which the broker refuses a late copy of this one. */
    void restartNumbering(Batch batch) {
        numbers.remove(batch.partition);
    }

    void drop(Batch batch) {
        batches.remove(batch);
        restartNumbering(batch);
    }

    /** Returns records that are certainly not stored to the front of the queue, in their order. */
    void requeue(List<Entry> entries) {
        for (int i = entries.size() - 1; i >= 0; i--) {
            Entry entry = entries.get(i);
            entry.sent = false;
            if (!entry.done) {
                waiting.addFirst(entry);
            }
        }
    }

    void failWaiting(WaxwingException error) {
        fail(List.copyOf(waiting), error, false);
        waiting.clear();
    }

    /** Fails the records that match. Deadlines rise along the queue, so it is read only up to the first other one. */
    void abandon(Predicate<Entry> matches, Supplier<WaxwingException> error) {
        for (Batch batch : List.copyOf(batches)) {
            List<Entry> chosen = batch.entries.stream()
                    .filter(entry -> !entry.done && matches.test(entry))
                    .toList();
            if (!chosen.isEmpty()) {
                fail(chosen, error.get(), true);
            }
            if (batch.entries.stream().allMatch(entry -> entry.done)) {
                drop(batch);
            }
        }

        List<Entry> unsent = new ArrayList<>();
        while (!waiting.isEmpty() && (waiting.element().done || matches.test(waiting.element()))) {
            unsent.add(waiting.remove());
        }
        if (!unsent.isEmpty()) {
            fail(unsent, error.get(), false);
        }
    }

    void fail(List<Entry> entries, WaxwingException cause, boolean uncertain) {
        WaxwingException error = cause.duringWrite(operation, uncertain);
        for (Entry entry : entries) {
            if (finish(entry)) {
                entry.completion.fail(error);
            }
        }
    }

    /** Frees a record's room. Returns false if it already has an outcome. */
    private boolean finish(Entry entry) {
        if (entry.done) {
            return false;
        }

        entry.done = true;
        bufferedBytes -= entry.part.bytes().length + PublishBuffer.RECORD_OVERHEAD_BYTES;
        buffer.release(entry.part.bytes().length);
        return true;
    }
}
