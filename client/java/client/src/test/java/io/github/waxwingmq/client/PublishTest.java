package io.github.waxwingmq.client;

import static io.github.waxwingmq.client.Fixtures.assertFails;
import static io.github.waxwingmq.client.Fixtures.stored;
import static io.github.waxwingmq.client.Fixtures.texts;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(WaxwingExtension.class)
class PublishTest {
    private static OutgoingRecord.Builder record(String topic, String body) {
        return OutgoingRecord.to(topic).body(body);
    }

    @Test
    void pipelinedRecordsKeepTheirOrderThroughASmallBuffer(TestBroker broker) {
        try (WaxwingClient client =
                broker.clientBuilder().bufferBytes(256 << 10).build()) {
            List<String> bodies =
                    IntStream.range(0, 50_000).mapToObj(Integer::toString).toList();
            PublishSet set = client.newPublishSet();
            bodies.forEach(body -> set.add(record("t", body).build()));
            set.await();

            // This also takes more than one window of credit.
            assertThat(texts(stored(client, "t"))).isEqualTo(bodies);
        }
    }

    @Test
    void aSetReportsExactlyItsOwnFailures(WaxwingClient client) {
        client.topics().create("small", TopicSettings.defaults().maxMessageBytes(100));
        PublishSet set = client.newPublishSet();
        set.add(record("small", "first").build());
        long tooLarge = set.add(record("small", "x".repeat(200)).build());
        set.add(record("small", "last").build());

        PublishSetException error = assertFails(PublishSetException.class, ErrorCode.TOO_LARGE, set::await);
        assertThat(error.failures()).containsOnlyKeys(tooLarge);
        assertThat(error.failures().get(tooLarge)).isInstanceOf(RejectedException.class);
        assertThat(texts(stored(client, "small"))).containsExactly("first", "last");
    }

    @Test
    void anAtomicPublishStoresAllOrNone(WaxwingClient client) {
        List<Ack> acks = client.publishAtomic(List.of(
                record("a", "1").build(),
                record("b", "2").build(),
                record("a", "3").build()));
        assertThat(acks).extracting(ack -> ack.topic() + ack.offset()).containsExactly("a0", "b0", "a1");

        List<OutgoingRecord> stale = List.of(
                record("a", "4").build(), record("b", "5").expectOffset(0).build());
        RejectedException error =
                assertFails(RejectedException.class, ErrorCode.CONFLICT, () -> client.publishAtomic(stale));
        assertThat(error.nextOffset()).hasValue(1);
        assertThat(texts(stored(client, "a"))).containsExactly("1", "3");
    }

    @Test
    void moreConditionalPublishesThanProducerIdsAllComplete(WaxwingClient client) {
        List<CompletableFuture<Ack>> acks = IntStream.range(0, 50)
                .mapToObj(i ->
                        client.publishAsync(record("t" + i, "").expectOffset(0).build()))
                .toList();

        assertThat(acks).allSatisfy(ack -> assertThat(ack.join().offset()).isZero());
    }

    @Test
    void publishingGoesOnAfterTheTopicWasRecreated(WaxwingClient client) {
        client.publish("t", "old");
        client.publish(record("t", "old").idempotencyKey("old").build());
        client.topics().delete("t");
        client.topics().create("t", TopicSettings.defaults());

        assertThat(client.publish("t", "new").offset()).isZero();
        assertThat(client.publish(record("t", "new").idempotencyKey("new").build())
                        .offset())
                .isOne();
    }

    @Test
    void aFullQueueDoesNotBlockOtherTopics(TestBroker broker, WaxwingClient admin) {
        admin.topics().create("full", TopicSettings.defaults().queue(true).maxRecords(1));
        admin.groups().create("workers", GroupSettings.forTopics("full"));
        admin.publish("full", "fills it");

        try (WaxwingClient client = broker.clientBuilder().bufferBytes(1000).build()) {
            CompletableFuture<Ack> waiting =
                    client.publishAsync(record("full", "x".repeat(700)).build());
            assertThat(client.publish("other", "x".repeat(700)).offset()).isZero();
            assertThat(waiting).isNotDone();

            try (Worker worker = admin.consume("workers", delivery -> {})) {
                assertThat(waiting.join().offset()).isOne();
            }
        }
    }

    @Test
    void aCallbackMayWaitForAnotherPublish(WaxwingClient client) {
        CompletableFuture<Ack> second = client.publishAsync(record("t", "1").build())
                .thenApply(
                        first -> client.publishAsync(record("t", "2").build()).join());

        assertThat(second.join().offset()).isOne();
    }

    @Test
    void slowCallbacksHoldBackThePublisher(TestBroker broker) {
        int bufferBytes = 256 << 10;
        int records = 10_000;
        AtomicInteger called = new AtomicInteger();
        int longestBacklog = 0;

        try (WaxwingClient client =
                broker.clientBuilder().bufferBytes(bufferBytes).build()) {
            for (int i = 0; i < records; i++) {
                var unused = client.publishAsync(record("t", "").build()).thenRun(() -> {
                    LockSupport.parkNanos(200_000);
                    called.incrementAndGet();
                });
                longestBacklog = Math.max(longestBacklog, i - called.get());
            }
        }

        assertThat(longestBacklog).isLessThan(3 * bufferBytes / PublishBuffer.RECORD_OVERHEAD_BYTES);
        assertThat(called).hasValue(records);
    }

    @Test
    void closingWaitsForSlowCallbacks(TestBroker broker) {
        int records = 700;
        AtomicInteger called = new AtomicInteger();

        try (WaxwingClient client =
                broker.clientBuilder().timeout(Fixtures.PATIENCE).build()) {
            for (int i = 0; i < records; i++) {
                // Together they take longer than a blocked callback may hold up the close.
                var unused = client.publishAsync(record("t", "").build()).thenRun(() -> {
                    LockSupport.parkNanos(10_000_000);
                    called.incrementAndGet();
                });
            }
        }

        assertThat(called).hasValue(records);
    }

    @Test
    void closingWaitsForOpenRecordsAndRejectsLaterOnes(TestBroker broker, WaxwingClient reader) {
        WaxwingClient client = broker.clientBuilder().build();
        CompletableFuture<Ack> open = client.publishAsync(record("t", "open").build());
        client.close();

        assertThat(open).isCompleted();
        assertThat(client.state()).isEqualTo(ConnectionState.CLOSED);
        assertFails(RejectedException.class, ErrorCode.CLOSED, () -> client.publish("t", "late"));
        assertThat(texts(stored(reader, "t"))).containsExactly("open");
    }

    @Test
    void aSecondCloseWaitsForTheFirst(TestBroker broker) {
        WaxwingClient client = broker.clientBuilder().build();
        client.topics().create("full", TopicSettings.defaults().queue(true).maxRecords(1));
        client.groups().create("workers", GroupSettings.forTopics("full"));
        client.publish("full", "fills it");
        CompletableFuture<Ack> open =
                client.publishAsync(record("full", "waits").build()).exceptionally(failure -> null);

        Subscription endsFirst = client.subscribe("t", Start.latest());
        CompletableFuture<Void> first = CompletableFuture.runAsync(() -> client.close(Duration.ofSeconds(2)));
        assertThat(endsFirst.take()).isNull();

        // The JVM halts when a shutdown hook returns from this call.
        client.close();
        assertThat(open).isDone();
        first.join();
    }

    @Test
    void closingReportsOnlyFailuresThatWereNotRead(TestBroker broker) {
        WaxwingClient client = broker.clientBuilder().build();
        CompletableFuture<Ack> read =
                client.publishAsync(record("not a name", "").build());
        CompletableFuture<Ack> unread =
                client.publishAsync(record("nor this", "").build());
        assertThatThrownBy(read::join).hasCauseInstanceOf(RejectedException.class);

        assertThat(assertFails(WaxwingException.class, ErrorCode.INVALID, client::close))
                .hasMessageStartingWith("1 publishes")
                .hasMessageContaining("nor this");
        assertThat(unread).isCompletedExceptionally();
    }

    @Test
    void aRecordThatWasNeverSentIsRejected(TestBroker broker) throws IOException {
        try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                WaxwingClient client = broker.clientBuilder()
                        .servers("localhost:" + silent.getLocalPort())
                        .timeout(Duration.ofSeconds(1))
                        .build()) {
            assertThat(assertFails(RejectedException.class, ErrorCode.TIMEOUT, () -> client.publish("t", ""))
                            .isRetryable())
                    .isTrue();

            Thread.currentThread().interrupt();
            assertFails(RejectedException.class, ErrorCode.INTERRUPTED, () -> client.publish("t", ""));
            assertThat(Thread.interrupted()).isTrue();
        }
    }

    @Test
    void wrongArgumentsFailBeforeAnythingIsSent(WaxwingClient client) {
        assertThatThrownBy(() ->
                        record("t", "").idempotencyKey("k").expectOffset(0).build())
                .isInstanceOf(IllegalArgumentException.class);
        assertThatThrownBy(() -> record("t", "").ttl(Duration.ZERO)).hasMessageContaining("ttl");
        assertThatThrownBy(() -> client.schedule(record("t", "").build(), Duration.ofDays(400)))
                .hasMessageContaining("365 days");
        assertThatThrownBy(() -> client.request(record("t", "").partition(1).build()))
                .hasMessageContaining("partition");
        assertThat(client.state()).isEqualTo(ConnectionState.IDLE);
    }

    @Test
    void aRequestBeyondTheFrameLimitFailsAlone(WaxwingClient client) {
        OutgoingRecord huge = OutgoingRecord.to("t")
                .body(new byte[9 << 20])
                .idempotencyKey("k")
                .build();

        assertFails(RejectedException.class, ErrorCode.TOO_LARGE, () -> client.publish(huge));
        assertThat(client.state()).isEqualTo(ConnectionState.CONNECTED);
    }
}
