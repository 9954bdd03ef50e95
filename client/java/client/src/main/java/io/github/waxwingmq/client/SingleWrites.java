package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.Murmur2;
import io.github.waxwingmq.client.internal.Sha256;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Deque;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.zip.CRC32;
import org.jspecify.annotations.Nullable;

/**
 * The writes that need a request of their own: atomic, scheduled, or with an idempotency key. Each method is the first
 * step of a call, and needs the link's lock.
 */
final class SingleWrites {
    /** Brokers remember a limited number of producers for each identity. */
    private static final int PRODUCERS_MAX = 16;

    private static final int LAYOUTS_MAX = 1024;

    /** As a key or a digest, it means that there is no idempotency key. */
    private static final byte[] NO_KEY = new byte[16];

    private record KnownLayout(Frames.Layout layout, long until) {}

    private record Place(String topic, int partition) {}

    private final Link link;
    private final Map<String, KnownLayout> layouts = new HashMap<>();
    private final Deque<ProducerId> idleProducers = new ArrayDeque<>();
    private final Map<Call<?>, Runnable> awaitingProducer = new LinkedHashMap<>();
    private int producersInUse;

    SingleWrites(Link link) {
        this.link = link;
    }

    /** Stores all records or none. The acks are in the order of the parts. */
    <T> void atomic(Call<T> call, List<Part> parts, Function<List<Ack>, T> result) {
        withProducer(
                call,
                producer -> withLayouts(call, parts, known -> {
                    Map<Place, List<Integer>> batches = groupByPartition(parts, known);
                    long epoch = producer.nextEpoch();

                    List<Object> encoded = new ArrayList<>();
                    batches.forEach((place, indexes) -> {
                        List<Part> records = indexes.stream().map(parts::get).toList();
                        Part first = records.get(0);
                        Supplier<byte[]> blob = () -> Part.concatenate(records);
                        encoded.add(List.of(
                                place.topic(),
                                place.partition(),
                                known.get(place.topic()).incarnation(),
                                epoch,
                                0,
                                0,
                                first.expectsOffset(),
                                Math.max(first.expectedOffset(), 0),
                                records.size(),
                                blob));
                    });

                    Outbound request = Outbound.of(Kind.PUBLISH, producer.bytes, true, encoded)
                            .withRecordBytes(Math.toIntExact(Part.totalBytes(parts)));
                    call.ask(request, Call.Mode.REPEATABLE, Frames.Published.class, response -> {
                        if (response.batches().get(0).duplicate() && !call.isUncertain()) {
                            throw ProducerId.sharedError();
                        }
                        call.succeed(result.apply(acksOf(batches, response.batches(), parts.size())));
                    });
                }));
    }

    /** Returns the indexes of each partition's parts. A topic's records without a key all go to one partition. */
    private static Map<Place, List<Integer>> groupByPartition(List<Part> parts, Map<String, Frames.Layout> known) {
        int keyless = ThreadLocalRandom.current().nextInt(Integer.MAX_VALUE);
        Map<Place, List<Integer>> batches = new LinkedHashMap<>();
        for (int i = 0; i < parts.size(); i++) {
            Part part = parts.get(i);
            int partitions = known.get(part.topic()).partitions();
            Place place = new Place(part.topic(), part.partitionAmong(partitions, keyless));

            if (part.expectsOffset() && partitions > 1 && part.hasAnyPartition()) {
                throw new WaxwingException(ErrorCode.INVALID, "an expected offset needs a key or a partition");
            }
            if (part.expectsOffset() && batches.containsKey(place)) {
                throw new WaxwingException(
                        ErrorCode.INVALID, "only the first record of a partition can expect an offset");
            }
            batches.computeIfAbsent(place, unused -> new ArrayList<>()).add(i);
        }
        return batches;
    }

    private static List<Ack> acksOf(Map<Place, List<Integer>> batches, List<Frames.StoredBatch> stored, int count) {
        Ack[] acks = new Ack[count];
        Iterator<Frames.StoredBatch> outcomes = stored.iterator();
        batches.forEach((place, indexes) -> {
            Frames.StoredBatch batch = outcomes.next();
            for (int i = 0; i < indexes.size(); i++) {
                acks[indexes.get(i)] = new Ack(
                        place.topic(),
                        place.partition(),
                        batch.offset() + i,
                        Instant.ofEpochMilli(batch.timeMillis()),
                        false);
            }
        });
        return List.of(acks);
    }

    /** Key, digest, partition and memo follow "Idempotency keys" in PROTOCOL.md, so a repeat may come over HTTPS. */
    void keyed(Call<Ack> call, Part part) {
        byte[] key = hash("1", requireNonNull(part.idempotencyKey()).getBytes(UTF_8));
        byte[] digest = hash(part.topic() + " " + part.partition(), part.digested());
        long keyless = Integer.toUnsignedLong(ByteBuffer.wrap(key).getInt());

        withLayouts(call, List.of(part), known -> {
            Frames.Layout layout = known.get(part.topic());
            int chosen = part.partitionAmong(layout.partitions(), keyless);
            Outbound request = Outbound.of(
                    Kind.PLAIN_PUBLISH,
                    part.topic(),
                    layout.incarnation(),
                    key,
                    digest,
                    memoOf(layout.partitions(), chosen),
                    List.of(List.of(chosen, 1, part.bytes())));

            call.ask(
                    request.withRecordBytes(part.bytes().length),
                    Call.Mode.REPEATABLE,
                    Frames.PlainPublished.class,
                    response -> {
                        // The topic may have grown since the key's first use. The memo has its partitions at that time.
                        int partition =
                                part.partitionAmong((int) Math.max(response.memo() >>> Integer.SIZE, 1), keyless);
                        boolean duplicate = response.duplicate() && !call.isUncertain();
                        call.succeed(new Ack(
                                part.topic(),
                                partition,
                                response.offset(),
                                Instant.ofEpochMilli(response.timeMillis()),
                                duplicate));
                    });
        });
    }

    /** Either {@code dueMillis} or {@code delayMillis} is 0. */
    void schedule(Call<Scheduled> call, Part part, long dueMillis, long delayMillis) {
        String callersKey = part.idempotencyKey();
        String label = "\"" + part.topic() + "\" due " + dueMillis + " " + delayMillis + " in " + part.partition();
        byte[] key = callersKey == null ? NO_KEY : hash("0", callersKey.getBytes(UTF_8));
        byte[] digest = callersKey == null ? NO_KEY : hash(label, part.digested());
        int keyless = callersKey == null ? ThreadLocalRandom.current().nextInt(Integer.MAX_VALUE) : Murmur2.hash(key);

        withProducer(
                call,
                producer -> withLayouts(call, List.of(part), known -> {
                    Frames.Layout layout = known.get(part.topic());
                    Outbound request = Outbound.of(
                            Kind.SCHEDULE,
                            part.topic(),
                            part.partitionAmong(layout.partitions(), keyless),
                            layout.incarnation(),
                            dueMillis,
                            delayMillis,
                            producer.bytes,
                            producer.nextEpoch(),
                            0,
                            key,
                            digest,
                            part.bytes());

                    call.ask(
                            request.withRecordBytes(part.bytes().length),
                            Call.Mode.REPEATABLE,
                            Frames.ScheduleAccepted.class,
                            response -> {
                                boolean duplicate = response.duplicate() && !call.isUncertain();
                                if (duplicate && callersKey == null) {
                                    throw ProducerId.sharedError();
                                }

                                Instant due =
                                        response.dueMillis() == 0 ? null : Instant.ofEpochMilli(response.dueMillis());
                                call.succeed(new Scheduled(response.id(), part.topic(), due, duplicate));
                            });
                }));
    }

    /** Continues with the layouts of the parts' topics. If a remembered one is out of date, it continues once more. */
    private void withLayouts(Call<?> call, List<Part> parts, Consumer<Map<String, Frames.Layout>> next) {
        List<String> topics = parts.stream().map(Part::topic).distinct().toList();
        call.recoverOnce(error -> {
            if (error.code() != ErrorCode.RECREATED && error.code() != ErrorCode.NOT_FOUND) {
                throw error;
            }

            topics.forEach(layouts::remove);
            if (call.isUncertain()) {
                throw error;
            }
            resolve(call, topics, new HashMap<>(), next);
        });
        resolve(call, topics, new HashMap<>(), next);
    }

    /** Looks up one topic at a time. Then every failure is an ERROR, which the call knows how to retry. */
    private void resolve(
            Call<?> call,
            List<String> topics,
            Map<String, Frames.Layout> known,
            Consumer<Map<String, Frames.Layout>> next) {
        long now = System.nanoTime();
        for (String topic : topics) {
            KnownLayout remembered = layouts.get(topic);
            if (remembered != null && remembered.until() - now > 0) {
                known.putIfAbsent(topic, remembered.layout());
            }
            if (known.containsKey(topic)) {
                continue;
            }

            Outbound request = Outbound.of(Kind.TOPIC_RESOLVE, List.of(topic), true, Outbound.LINEARIZABLE);
            call.ask(request, Call.Mode.READ, Frames.TopicsResolved.class, response -> {
                known.put(topic, response.topics().get(0));
                remember(topic, response.topics().get(0));
                resolve(call, topics, known, next);
            });
            return;
        }
        next.accept(known);
    }

    private void remember(String topic, Frames.Layout layout) {
        if (layouts.size() >= LAYOUTS_MAX) {
            layouts.clear();
        }
        layouts.put(topic, new KnownLayout(layout, System.nanoTime() + Producer.LAYOUT_NANOS));
    }

    /** Lends a producer ID to one call, so that a refusal never affects the numbers of another. */
    private void withProducer(Call<?> call, Consumer<ProducerId> next) {
        if (producersInUse == PRODUCERS_MAX) {
            awaitingProducer.put(call, () -> call.step(() -> withProducer(call, next)));
            call.onEnd(() -> awaitingProducer.remove(call));
            return;
        }

        ProducerId producer = idleProducers.isEmpty() ? new ProducerId() : idleProducers.pop();
        producersInUse++;
        call.onEnd(() -> giveBack(producer, call.failure()));
        next.accept(producer);
    }

    private void giveBack(ProducerId producer, @Nullable WaxwingException failure) {
        if (failure == null || failure.code() != ErrorCode.FENCED) {
            idleProducers.push(producer);
        }
        producersInUse--;

        // The next call may fail at once, too. Starting it from the timer keeps the stack flat.
        if (!awaitingProducer.isEmpty()) {
            link.after(0, this::startWaitingCalls);
        }
    }

    private void startWaitingCalls() {
        while (producersInUse < PRODUCERS_MAX && !awaitingProducer.isEmpty()) {
            Call<?> first = awaitingProducer.keySet().iterator().next();
            awaitingProducer.remove(first).run();
        }
    }

    private static byte[] hash(String label, byte[] content) {
        return Arrays.copyOf(Sha256.of((label + "\n").getBytes(UTF_8), content), NO_KEY.length);
    }

    private static long memoOf(int partitions, int partition) {
        CRC32 shape = new CRC32();
        shape.update(ByteBuffer.allocate(2 * Integer.BYTES)
                .putInt(partition)
                .putInt(1)
                .array());
        return ((long) partitions << Integer.SIZE) | shape.getValue();
    }
}
