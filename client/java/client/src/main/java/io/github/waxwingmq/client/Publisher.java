package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/** Encodes and traces records, waits for room in the buffer, and chooses how each is sent. It takes the lock itself. */
final class Publisher {
    /** A broker knows an idempotency key for ten minutes, so a later retry could store the record again. */
    private static final Duration KEYED_TIMEOUT_MAX = Duration.ofMinutes(5);

    /** The protocol's limit. */
    private static final Duration REQUEST_TIMEOUT_MAX = Duration.ofMinutes(5);

    private final Link link;
    private final PublishBuffer buffer;
    private final Producer producer;
    private final SingleWrites singles;
    private final UnreadFailures unread = new UnreadFailures();
    private final @Nullable Tracer tracer;

    Publisher(Link link, ClientBuilder options) {
        this.link = link;
        this.buffer = new PublishBuffer(link, options.bufferBytes);
        this.producer = new Producer(link, buffer, options.compression);
        this.singles = new SingleWrites(link);
        this.tracer = options.tracer;
    }

    Ack publish(OutgoingRecord record) {
        Spans spans = new Spans(tracer, List.of(record));
        Waiter<Ack> waiter = new Waiter<>();
        Consumer<WaxwingException> abort = start(spans.parts.get(0), waiter);
        return spans.around(() -> waiter.await(link, abort), List::of);
    }

    AsyncResult<Ack> publishAsync(OutgoingRecord record) {
        Tracer.Send span = tracer == null ? null : tracer.startSend(record.topic(), record.content.headers());
        AsyncResult<Ack> result = new AsyncResult<>(link.callbacks, unread, span == null ? null : Spans.ending(span));
        start(Part.of(record, span), result);
        return result;
    }

    List<Ack> publishAtomic(List<OutgoingRecord> records) {
        if (records.stream().anyMatch(record -> record.idempotencyKey != null)) {
            throw new IllegalArgumentException("the records of an atomic publish cannot have idempotency keys");
        }
        if (records.isEmpty()) {
            return List.of();
        }

        Spans spans = new Spans(tracer, records);
        Waiter<List<Ack>> waiter = new Waiter<>();
        Consumer<WaxwingException> abort =
                startCall(spans.parts, waiter, call -> singles.atomic(call, spans.parts, acks -> acks));
        return spans.around(() -> waiter.await(link, abort), acks -> acks);
    }

    Scheduled schedule(OutgoingRecord record, long dueMillis, long delayMillis) {
        if (record.expectedOffset != OutgoingRecord.ANY) {
            throw new IllegalArgumentException("a scheduled record cannot expect an offset");
        }

        Spans spans = new Spans(tracer, List.of(record));
        Waiter<Scheduled> waiter = new Waiter<>();
        Consumer<WaxwingException> abort = startCall(
                spans.parts, waiter, call -> singles.schedule(call, spans.parts.get(0), dueMillis, delayMillis));
        return spans.around(() -> waiter.await(link, abort), scheduled -> List.of());
    }

    ReceivedRecord request(OutgoingRecord record, Duration timeout) {
        if (record.expectedOffset != OutgoingRecord.ANY
                || record.partition != OutgoingRecord.ANY
                || record.idempotencyKey != null
                || record.content.ttlMillis() != 0) {
            throw new IllegalArgumentException(
                    "a request cannot have a partition, a ttl, an expected offset or an idempotency key");
        }

        Spans spans = new Spans(tracer, List.of(record));
        Duration limited = Collections.min(List.of(timeout, REQUEST_TIMEOUT_MAX));
        return spans.around(() -> ask(spans.parts.get(0), limited), reply -> List.of());
    }

    private ReceivedRecord ask(Part part, Duration timeout) {
        Outbound request = Outbound.of(
                        Kind.REQUEST, part.topic(), Arguments.millis("the timeout", timeout), part.bytes())
                .withRecordBytes(part.bytes().length);
        return Call.run(
                link,
                "request to " + part.topic(),
                true,
                timeout,
                call -> call.ask(request, Call.Mode.ONCE, Frames.Replied.class, reply -> {
                    // Whatever goes wrong from here on, the handler may have done a part of its work.
                    call.setUncertain(true);
                    if (reply.failed()) {
                        throw new WaxwingException(
                                ErrorCode.HANDLER_FAILED, reply.responder() + " responded: " + reply.text());
                    }
                    call.succeed(new ReceivedRecord(
                            Content.decode(reply.record(), 1).get(0), part.topic(), reply.responder()));
                }));
    }

    /** Refuses further records, and waits for the outcome of the present ones. */
    void drain(Duration timeout) throws InterruptedException {
        link.lock.lock();
        try {
            buffer.drain(timeout.toNanos());
        } finally {
            link.lock.unlock();
        }
    }

    void throwUnreadFailures() {
        unread.throwIfAny();
    }

    /** Starts a publish, and returns the action that aborts it. */
    private Consumer<WaxwingException> start(Part part, Completion<Ack> completion) {
        if (part.idempotencyKey() != null) {
            return startCall(List.of(part), completion, call -> singles.keyed(call, part));
        }
        if (part.expectsOffset()) {
            return startCall(
                    List.of(part), completion, call -> singles.atomic(call, List.of(part), acks -> acks.get(0)));
        }

        long deadline = System.nanoTime() + link.timeout.toNanos();
        link.lock.lock();
        try {
            buffer.reserve(part.bytes().length, part.topic(), deadline, producer::blockedBytesBesides);
            return producer.publish(part, deadline, completion);
        } catch (WaxwingException e) {
            completion.fail(e.duringWrite("publish to " + part.topic(), false));
            return reason -> {};
        } finally {
            link.lock.unlock();
        }
    }

    private <T> Consumer<WaxwingException> startCall(
            List<Part> parts, Completion<T> completion, Consumer<Call<T>> firstStep) {
        Part first = parts.get(0);
        Duration timeout = first.idempotencyKey() == null
                ? link.timeout
                : Collections.min(List.of(link.timeout, KEYED_TIMEOUT_MAX));
        long deadline = System.nanoTime() + timeout.toNanos();
        long bytes = Part.totalBytes(parts);

        String topics = parts.stream().map(Part::topic).distinct().collect(Collectors.joining(", "));
        Call<T> call = new Call<>(link, "publish to " + topics, true, completion);
        link.locked(() -> call.step(() -> {
            buffer.reserve(bytes, first.topic(), deadline, producer::blockedBytesBesides);
            call.onEnd(() -> buffer.release(bytes));
            call.start(deadline - System.nanoTime(), () -> firstStep.accept(call));
        }));
        return call::end;
    }
}
