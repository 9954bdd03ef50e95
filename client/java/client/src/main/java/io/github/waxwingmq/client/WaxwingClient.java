package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.Threads;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/**
 * A client of a Waxwing cluster. It is thread-safe, and an application normally needs only one.
 *
 * <pre>{@code
 * try (WaxwingClient client = WaxwingClient.builder().build()) {
 *     client.publish(OutgoingRecord.to("orders").key("ada").body("3 apples").build());
 *     client.consume("billing", delivery -> System.out.println(delivery.text())).done().join();
 * }
 * }</pre>
 *
 * <p>It connects at its first use, and reconnects to any node until it is closed. A call retries by itself until the
 * {@linkplain ClientBuilder#timeout timeout}, and then throws a {@link WaxwingException}. A failed write is a {@link
 * RejectedException} or an {@link UnknownOutcomeException}. An interrupt ends a blocking call in the same way, and
 * leaves the thread's interrupt status set. A wrong argument throws IllegalArgumentException.
 */
public final class WaxwingClient implements AutoCloseable {
    private static final Duration HEALTH_TIMEOUT = Duration.ofSeconds(2);
    private static final int DEFAULT_RESPONDER_CONCURRENCY = 64;

    private final Link link;
    private final Publisher publisher;
    private final Management management;
    private final @Nullable Tracer tracer;
    private final ExecutorService handlerThreads = Threads.newHandlerExecutor();
    private final AtomicBoolean closing = new AtomicBoolean();
    private final CountDownLatch closed = new CountDownLatch(1);

    WaxwingClient(ClientBuilder options, Settings settings) {
        this.link = new Link(settings, options);
        this.publisher = new Publisher(link, options);
        this.management = new Management(link);
        this.tracer = options.tracer;
    }

    /** Returns a builder whose defaults are the brokers and the certificate that the CLI would use. */
    public static ClientBuilder builder() {
        return new ClientBuilder();
    }

    /** Waits for a connection, which reveals wrong settings early. Other calls connect by themselves. */
    public ConnectionInfo connect() {
        return Call.run(
                link,
                "connect",
                false,
                link.timeout,
                call -> call.whenConnected(connection -> call.succeed(connection.info)));
    }

    /** Returns the state of the connection, without asking a broker. */
    public ConnectionState state() {
        return link.lockedGet(link::state);
    }

    /** Returns what the broker has said about the present connection, or nothing while there is none. */
    public Optional<ConnectionInfo> connectionInfo() {
        return Optional.ofNullable(link.connectionOrNull()).map(connection -> connection.info);
    }

    /** Checks within 2 s that the client reaches a cluster with a majority. It needs no permission. */
    public Health health() {
        try {
            // A linearizable read needs a majority. No name sorts after "~", so the list is empty and costs nothing.
            management.read("reach a majority of the nodes", Kind.TOPIC_LIST, Map.of("from", "~"), HEALTH_TIMEOUT);
            return new Health(true, "");
        } catch (WaxwingException e) {
            return new Health(false, String.valueOf(e.getMessage()));
        }
    }

    /** Returns the calls that manage topics. */
    public Topics topics() {
        return new Topics(management);
    }

    /** Returns the calls that manage groups and their dead records. */
    public Groups groups() {
        return new Groups(management);
    }

    /** Stores a record exactly once, and waits until it is durable. Concurrent calls share batches. */
    public Ack publish(OutgoingRecord record) {
        return publisher.publish(record);
    }

    /** Publishes a record that has only a UTF-8 body. */
    public Ack publish(String topic, String body) {
        return publish(OutgoingRecord.to(topic).body(body).build());
    }

    /**
     * Queues a record, and blocks only while the {@linkplain ClientBuilder#bufferBytes buffer} is full. The records of
     * one thread keep their order within a partition, but one with an idempotency key or an expected offset may
     * overtake others.
     *
     * <p>All failures arrive through the future, and {@link #close} reports those that were never read. Dependent
     * stages run on a callback thread, where a blocking one delays the others. Canceling does not withdraw the record.
     */
    public CompletableFuture<Ack> publishAsync(OutgoingRecord record) {
        return publisher.publishAsync(record);
    }

    /** Returns an empty set, to publish many records and wait for them together. */
    public PublishSet newPublishSet() {
        return new PublishSet(publisher);
    }

    /** Stores all records or none, in up to 128 partitions of any topics. The acks are in the order of the records. */
    public List<Ack> publishAtomic(List<OutgoingRecord> records) {
        return publisher.publishAtomic(List.copyOf(records));
    }

    /** Has the broker publish a record after a delay of at most a year. */
    public Scheduled schedule(OutgoingRecord record, Duration delay) {
        return publisher.schedule(record, 0, Arguments.millis("the delay", Arguments.delay(delay)));
    }

    /** Has the broker publish a record at a time within a year, by the broker's clock. */
    public Scheduled schedule(OutgoingRecord record, Instant due) {
        return publisher.schedule(record, Arguments.range("the due time", due.toEpochMilli(), 1, Long.MAX_VALUE), 0);
    }

    /** Returns this identity's waiting records, in the order in which they were scheduled. */
    public List<ScheduledRecord> listScheduled() {
        return listScheduled(false);
    }

    /** Returns the waiting records of all identities, which needs the permission {@code admin}. */
    public List<ScheduledRecord> listAllScheduled() {
        return listScheduled(true);
    }

    private List<ScheduledRecord> listScheduled(boolean all) {
        return management.list(
                "list scheduled records",
                Kind.SCHEDULE_LIST,
                Map.of("all", all),
                "records",
                ScheduledRecord::from,
                last -> last.id() + 1);
    }

    /** Removes a waiting record. It fails with {@code NOT_FOUND} if the record was already published or canceled. */
    public void cancelScheduled(long id) {
        management.remove(
                "cancel scheduled record " + id, Kind.SCHEDULE_CANCEL, Map.of("id", Arguments.notNegative("id", id)));
    }

    /** Reads a topic or a pattern. Topics that are created later join at their first record. */
    public Subscription subscribe(String pattern, Start start) {
        return subscribe(List.of(pattern), SubscribeOptions.from(start));
    }

    /** Reads up to 64 topics or patterns. It returns when the broker has accepted the subscription. */
    public Subscription subscribe(List<String> patterns, SubscribeOptions options) {
        return open(new Subscriber(link, patterns, options));
    }

    /** Handles a group's records one at a time. */
    public Worker consume(String group, Handler handler) {
        return consume(group, WorkerOptions.concurrency(1), handler);
    }

    /**
     * Handles a group's records, each at least once. It returns when the broker has accepted the member. Handlers run
     * on virtual threads from Java 21 on, and their leases are extended for as long as they run.
     */
    public Worker consume(String group, WorkerOptions options, Handler handler) {
        requireNonNull(handler, "handler");
        return open(
                new HandlerMember(link, Arguments.name("the group", group), handler, options, handlerThreads, tracer));
    }

    /** Joins a group, to fetch batches and settle them by hand. */
    public GroupConsumer openConsumer(String group) {
        return openConsumer(group, ConsumerOptions.defaults());
    }

    /** Joins a group, to fetch batches and settle them by hand. It returns when the broker has accepted the member. */
    public GroupConsumer openConsumer(String group, ConsumerOptions options) {
        return open(new Fetcher(link, Arguments.name("the group", group), options));
    }

    /** Sends a request, and waits for the reply until the client's timeout. */
    public ReceivedRecord request(OutgoingRecord request) {
        return request(request, link.timeout);
    }

    /**
     * Asks one responder, at most once, and waits for the reply for at most 5 minutes. Nothing is stored.
     *
     * @throws RejectedException if no responder got the request
     * @throws UnknownOutcomeException if one may have; the code is {@code HANDLER_FAILED} if its handler threw
     */
    public ReceivedRecord request(OutgoingRecord request, Duration timeout) {
        return publisher.request(request, Arguments.positive("the timeout", timeout));
    }

    /** Responds to up to 64 requests at once. */
    public Worker respond(String pattern, RequestHandler handler) {
        return respond(pattern, WorkerOptions.concurrency(DEFAULT_RESPONDER_CONCURRENCY), handler);
    }

    /** Responds to the requests to a topic or pattern. It returns when the broker has accepted the responder. */
    public Worker respond(String pattern, WorkerOptions options, RequestHandler handler) {
        requireNonNull(handler, "handler");
        return open(
                new Responder(link, Arguments.name("the pattern", pattern), handler, options, handlerThreads, tracer));
    }

    private <R extends Registration> R open(R registration) {
        if (closing.get()) {
            throw WaxwingException.closed().during(registration.operation);
        }

        registration.open();
        return registration;
    }

    /** Closes the client, and waits for open publishes until the client's timeout. See {@link #close(Duration)}. */
    @Override
    public void close() {
        close(link.timeout);
    }

    /**
     * Stops all workers gracefully, and then waits for open publishes. Those that have no outcome after the timeout or
     * an interrupt fail with {@code CLOSED}. Their callbacks then get the timeout again, unless one blocks for 5 s.
     * Further calls of this method wait for the first. A handler must leave the call to another thread, or it waits for
     * itself until the grace period ends.
     *
     * @throws WaxwingException if asynchronous publishes have failed whose results were never read. The client is
     *     closed anyway.
     */
    public void close(Duration timeout) {
        Duration publishTimeout = Arguments.waitTime("the timeout", timeout);
        if (closing.getAndSet(true)) {
            awaitClosed();
            return;
        }

        try {
            shutDown(publishTimeout);
        } finally {
            closed.countDown();
        }
        publisher.throwUnreadFailures();
    }

    private void awaitClosed() {
        try {
            closed.await();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void shutDown(Duration publishTimeout) {
        boolean interrupted = false;
        try {
            // Workers stop first, because their handlers may still publish.
            List<Registration> registrations = link.lockedGet(link::registrations);
            link.locked(() -> registrations.forEach(Registration::beginStop));
            for (Registration registration : registrations) {
                registration.awaitEnd();
            }
            publisher.drain(publishTimeout);
        } catch (InterruptedException e) {
            interrupted = true;
        }

        link.close(WaxwingException.closed());
        handlerThreads.shutdown();
        try {
            link.awaitThreads(publishTimeout);
        } catch (InterruptedException e) {
            interrupted = true;
        }

        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
