package io.github.waxwingmq.client;

import static io.github.waxwingmq.client.Fixtures.PATIENCE;
import static io.github.waxwingmq.client.Fixtures.assertFails;
import static io.github.waxwingmq.client.Fixtures.eventually;
import static io.github.waxwingmq.client.Fixtures.fill;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import io.github.waxwingmq.client.internal.Threads;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(WaxwingExtension.class)
class ConsumeTest {
    @Test
    void handlersRunConcurrentlyButEachKeyInOrder(WaxwingClient client) throws InterruptedException {
        int keys = 8;
        fill(client, GroupSettings.defaults().order(Order.KEY));
        PublishSet set = client.newPublishSet();
        for (int i = 0; i < keys * 20; i++) {
            set.add(OutgoingRecord.to("jobs")
                    .key("k" + i % keys)
                    .body(Integer.toString(i))
                    .build());
        }
        set.await();

        CyclicBarrier allKeysAtOnce = new CyclicBarrier(keys);
        CountDownLatch handled = new CountDownLatch(keys * 20);
        Map<String, List<Long>> offsets = new ConcurrentHashMap<>();
        try (Worker worker = client.consume("workers", WorkerOptions.concurrency(keys), delivery -> {
            if (delivery.offset() < keys) {
                allKeysAtOnce.await();
            }
            offsets.computeIfAbsent(delivery.keyText(), key -> new CopyOnWriteArrayList<>())
                    .add(delivery.offset());
            handled.countDown();
        })) {
            handled.await();
        }

        assertThat(offsets.values())
                .hasSize(keys)
                .allSatisfy(each -> assertThat(each).hasSize(20).isSorted());
        assertThat(client.groups().describe("workers").lag().records()).isZero();
    }

    @Test
    void handlersRunOnVirtualThreadsWhereTheyExist(WaxwingClient client) {
        fill(client, GroupSettings.defaults(), "job");
        CompletableFuture<String> thread = new CompletableFuture<>();

        try (Worker worker = client.consume(
                "workers", delivery -> thread.complete(Thread.currentThread().toString()))) {
            assertThat(thread.join()).startsWith(Runtime.version().feature() >= 21 ? "VirtualThread" : "Thread");
        }
    }

    @Test
    void aStopInterruptsAfterItsGraceAndCostsNoAttempt(WaxwingClient client) throws InterruptedException {
        fill(client, GroupSettings.defaults().maxDeliver(1), "running", "waiting");
        CountDownLatch started = new CountDownLatch(1);
        CompletableFuture<Boolean> canceled = new CompletableFuture<>();

        Worker worker = client.consume("workers", WorkerOptions.concurrency(1).withGrace(Duration.ZERO), delivery -> {
            try {
                started.countDown();
                new CountDownLatch(1).await();
            } finally {
                canceled.complete(delivery.isCanceled());
            }
        });
        started.await();
        worker.stop().join();
        assertThat(canceled.join()).isTrue();

        try (GroupConsumer consumer = client.openConsumer("workers")) {
            for (int i = 0; i < 2; i++) {
                Job job = consumer.fetch(1, PATIENCE).get(0);
                assertThat(job.attempt()).isOne();
                job.ack().join();
            }
        }
    }

    @Test
    void anErrorFailsOnlyItsOwnRecord(WaxwingClient client) {
        fill(client, GroupSettings.defaults().maxDeliver(1), "bad", "good");

        try (Worker worker = client.consume("workers", delivery -> {
            if (delivery.text().equals("bad")) {
                throw new StackOverflowError("too deep");
            }
        })) {
            eventually(
                    () -> assertThat(client.groups().describe("workers").lag().records())
                            .isZero());
        }
        assertThat(client.groups().listDead("workers"))
                .singleElement()
                .hasToString("jobs/0@0: delivered too often: java.lang.StackOverflowError: too deep");
    }

    @Test
    void aWorkerFailsWhenItsGroupIsDeleted(WaxwingClient client) {
        assertFails(WaxwingException.class, ErrorCode.NOT_FOUND, () -> client.consume("workers", delivery -> {}));

        fill(client, GroupSettings.defaults());
        Worker worker = client.consume("workers", delivery -> {});
        client.groups().delete("workers");

        assertFails(WaxwingException.class, ErrorCode.NOT_FOUND, () -> {
            throw catchThrowableOfType(CompletionException.class, worker.done()::join)
                    .getCause();
        });
    }

    @Test
    void aJobIsSettledOnlyOnceAndOnlyWithinItsTimeLimit(WaxwingClient client) {
        fill(client, GroupSettings.defaults(), "job");

        try (GroupConsumer consumer =
                client.openConsumer("workers", ConsumerOptions.defaults().withTimeLimit(Duration.ofMillis(1)))) {
            Job job = consumer.fetch(1, PATIENCE).get(0);
            eventually(() -> assertThat(job.isCanceled()).isTrue());

            assertThatThrownBy(job.ack()::join)
                    .hasCauseInstanceOf(RejectedException.class)
                    .hasMessageContaining("lease has ended");
            assertThatThrownBy(() -> job.reject("")).isInstanceOf(IllegalStateException.class);
        }
    }

    @Test
    void aResponderThatIsStoppingFinishesItsRequests(WaxwingClient client) throws InterruptedException {
        CountDownLatch started = new CountDownLatch(1);
        CountDownLatch proceed = new CountDownLatch(1);
        Worker responder = client.respond("prices", WorkerOptions.concurrency(1).withGrace(PATIENCE), request -> {
            started.countDown();
            proceed.await();
            return Reply.of(request.text() + ": 3");
        });

        CompletableFuture<ReceivedRecord> reply = CompletableFuture.supplyAsync(
                () -> client.request(OutgoingRecord.to("prices").body("apples").build()));
        started.await();
        CompletableFuture<Void> stopped = responder.stop();
        proceed.countDown();

        assertThat(reply.join().text()).isEqualTo("apples: 3");
        stopped.join();
        assertFails(
                RejectedException.class,
                ErrorCode.NO_RESPONDERS,
                () -> client.request(OutgoingRecord.to("prices").build()));
    }

    @Test
    void anOversizedReplyReachesTheCallerAsAFailure(WaxwingClient client) {
        try (Worker responder = client.respond("large", request -> Reply.of(new byte[9 << 20]))) {
            assertThat(assertFails(
                            UnknownOutcomeException.class,
                            ErrorCode.HANDLER_FAILED,
                            () -> client.request(OutgoingRecord.to("large").build())))
                    .hasMessageContaining("at most");
        }
    }

    @Test
    void aHandlerThatReturnsAtItsInterruptDoesNotAcknowledge(TestBroker broker, WaxwingClient client) throws Exception {
        fill(client, GroupSettings.defaults().maxDeliver(1), "job");
        CountDownLatch started = new CountDownLatch(1);
        CountDownLatch interrupted = new CountDownLatch(1);
        AtomicBoolean worked = new AtomicBoolean();

        try (Worker worker = client.consume("workers", delivery -> {
            try {
                if (started.getCount() > 0) {
                    started.countDown();
                    new CountDownLatch(1).await();
                }
                worked.set(true);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                interrupted.countDown();
            }
        })) {
            started.await();
            Cli.signal(broker, "STOP");
            interrupted.await();
            Cli.signal(broker, "CONT");

            eventually(
                    () -> assertThat(client.groups().describe("workers").lag().records())
                            .isZero());
        }
        assertThat(worked).isTrue();
    }

    /** Throws what Java's compiler would refuse, as Kotlin and Scala do. */
    @SuppressWarnings("unchecked")
    private static <T extends Throwable> Reply throwUnchecked(Throwable thrown) throws T {
        throw (T) thrown;
    }

    @Test
    void aPlainThrowableFailsItsRecordOrRequest(WaxwingClient client) {
        fill(client, GroupSettings.defaults().maxDeliver(1), "job");

        try (Worker worker = client.consume("workers", delivery -> throwUnchecked(new Throwable("plain")));
                Worker responder = client.respond("prices", request -> throwUnchecked(new Throwable("plain")))) {
            assertFails(
                    UnknownOutcomeException.class,
                    ErrorCode.HANDLER_FAILED,
                    () -> client.request(OutgoingRecord.to("prices").build()));
            eventually(() -> assertThat(client.groups().listDead("workers")).hasSize(1));
        }
    }

    @Test
    void handlersThatOccupyAllProcessorsDoNotStallTheConnection(WaxwingClient client) throws InterruptedException {
        int processors = Runtime.getRuntime().availableProcessors();
        fill(client, GroupSettings.defaults(), "x".repeat(processors).split(""));

        // The next record wakes this virtual thread, which then finds no free carrier.
        Subscription starved = client.subscribe("t", Start.latest());
        CompletableFuture<Thread> reader = new CompletableFuture<>();
        ExecutorService threads = Threads.newHandlerExecutor();
        threads.execute(() -> {
            reader.complete(Thread.currentThread());
            starved.take();
        });
        threads.shutdown();
        eventually(() -> assertThat(reader.join().getState()).isEqualTo(Thread.State.TIMED_WAITING));

        CountDownLatch computing = new CountDownLatch(processors);
        AtomicBoolean busy = new AtomicBoolean(true);
        Instant deadline = Instant.now().plusSeconds(40);
        try (Subscription other = client.subscribe("t", Start.latest());
                Worker worker = client.consume("workers", WorkerOptions.concurrency(processors), delivery -> {
                    computing.countDown();
                    while (busy.get() && Instant.now().isBefore(deadline)) {
                        Thread.onSpinWait();
                    }
                })) {
            computing.await();
            for (String body : List.of("1", "2", "3")) {
                client.publish("t", body);
                assertThat(other.take().text()).isEqualTo(body);
            }
            busy.set(false);
            assertThat(Instant.now()).isBefore(deadline);
        }
    }
}
