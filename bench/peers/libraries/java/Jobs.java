import io.github.waxwingmq.client.GroupSettings;
import io.github.waxwingmq.client.OutgoingRecord;
import io.github.waxwingmq.client.TopicSettings;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.internal.BrokerVerifier;
import io.github.waxwingmq.client.internal.Json;
import io.github.waxwingmq.client.internal.Keys;
import io.github.waxwingmq.client.internal.Pem;
import io.github.waxwingmq.client.internal.PrivateKeys;
import io.github.waxwingmq.client.internal.TlsContexts;
import io.nats.client.Connection;
import io.nats.client.ConsumeOptions;
import io.nats.client.JetStream;
import io.nats.client.JetStreamOptions;
import io.nats.client.Nats;
import io.nats.client.Options;
import io.nats.client.api.AckPolicy;
import io.nats.client.api.ConsumerConfiguration;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/** Does the jobs with one library, and prints a line of JSON for each. ../../library.go explains the jobs. */
public class Jobs {
    /** Of the topic and the group, or of the stream, its subject and the consumer. */
    private static final String NAME = "peers";

    /** The records that are in flight, and that NATS' library fetches at once. */
    private static final int WINDOW = 4096;

    private static final Duration TIMEOUT = Duration.ofMinutes(2);

    private interface Library {
        void publish(byte[] body) throws Exception;

        CompletableFuture<?> publishAsync(byte[] body);

        void createGroup() throws Exception;

        /** Passes each record to a callback, and acknowledges it. */
        AutoCloseable consume(Consumer<byte[]> callback) throws Exception;

        long unsettled() throws Exception;

        void close() throws Exception;
    }

    private interface Work {
        void run() throws Exception;
    }

    private final List<byte[]> published = new ArrayList<>();
    private final CompletableFuture<Void> allRead = new CompletableFuture<>();
    private volatile int read;

    void main(String[] args) throws Exception {
        Keys task = Json.parseObject(args[0]);
        Library library = task.getString("Library").equals("jnats") ? new Jnats(task) : new Waxwing(task);
        try {
            pipeline(library, make(task.getInt("Records") / 8, task));

            List<byte[]> many = make(task.getInt("Records"), task);
            measure("pipelined", many.size(), () -> pipeline(library, many));

            List<byte[]> few = make(task.getInt("Slow"), task);
            measure("one at a time", few.size(), () -> {
                for (byte[] body : few) {
                    library.publish(body);
                }
            });

            library.createGroup();
            measure("group", published.size(), () -> consume(library));
        } finally {
            library.close();
        }

        if (read != published.size()) {
            throw new IllegalStateException("read " + read + " of " + published.size() + " records");
        }
    }

    private List<byte[]> make(int count, Keys task) {
        List<byte[]> bodies = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            byte[] body = new byte[task.getInt("Size")];
            ThreadLocalRandom.current().nextBytes(body);
            bodies.add(body);
        }

        published.addAll(bodies);
        return bodies;
    }

    private static void pipeline(Library library, List<byte[]> bodies) {
        CompletableFuture<?>[] ring = new CompletableFuture<?>[WINDOW];
        Arrays.fill(ring, CompletableFuture.completedFuture(null));
        for (int i = 0; i < bodies.size(); i++) {
            ring[i % WINDOW].join();
            ring[i % WINDOW] = library.publishAsync(bodies.get(i));
        }
        CompletableFuture.allOf(ring).join();
    }

    private void consume(Library library) throws Exception {
        try (var _ = library.consume(this::check)) {
            allRead.join();
        }
        while (library.unsettled() > 0) {
            Thread.onSpinWait();
        }
    }

    /** One thread at a time calls it. A library would catch an exception. */
    private void check(byte[] body) {
        int position = read;
        read = position + 1;
        if (position >= published.size() || !Arrays.equals(published.get(position), body)) {
            allRead.completeExceptionally(new IllegalStateException("record " + position + " was not published so"));
        } else if (read == published.size()) {
            allRead.complete(null);
        }
    }

    private static void measure(String job, int records, Work work) throws Exception {
        Duration cpuBefore = cpu();
        long began = System.nanoTime();
        work.run();

        double seconds = (System.nanoTime() - began) / 1e9;
        double cpuSeconds = cpu().minus(cpuBefore).toNanos() / 1e9;
        String line = "{\"Job\": \"%s\", \"Records\": %d, \"Seconds\": %f, \"CPU\": %f}%n";
        System.out.printf(Locale.ROOT, line, job, records, seconds, cpuSeconds);
    }

    private static Duration cpu() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow();
    }

    private static final class Waxwing implements Library {
        private final WaxwingClient client;

        Waxwing(Keys task) {
            client = WaxwingClient.builder()
                    .servers(task.getString("Server"))
                    .certFile(Path.of(task.getString("Cert")))
                    .keyFile(Path.of(task.getString("Key")))
                    .caFile(Path.of(task.getString("CA")))
                    .build();
            client.topics().create(NAME, TopicSettings.defaults());
        }

        @Override
        public void publish(byte[] body) {
            client.publish(OutgoingRecord.to(NAME).body(body).build());
        }

        @Override
        public CompletableFuture<?> publishAsync(byte[] body) {
            return client.publishAsync(OutgoingRecord.to(NAME).body(body).build());
        }

        @Override
        public void createGroup() {
            client.groups().create(NAME, GroupSettings.forTopics(NAME));
        }

        @Override
        public AutoCloseable consume(Consumer<byte[]> callback) {
            return client.consume(NAME, delivery -> callback.accept(delivery.body()));
        }

        @Override
        public long unsettled() {
            return client.groups().describe(NAME).lag().records();
        }

        @Override
        public void close() {
            client.close();
        }
    }

    private static final class Jnats implements Library {
        private final Connection connection;
        private final JetStream jetStream;

        Jnats(Keys task) throws Exception {
            // jnats' default queue is barely larger than the window, and must not be what limits it.
            Options options = Options.builder()
                    .server("tls://" + task.getString("Server"))
                    .sslContext(tls(task))
                    .tlsFirst()
                    .ignoreDiscoveredServers()
                    .connectionTimeout(TIMEOUT)
                    .requestCleanupInterval(TIMEOUT)
                    .maxMessagesInOutgoingQueue(4 * WINDOW)
                    .build();
            connection = Nats.connect(options);
            jetStream = connection.jetStream(
                    JetStreamOptions.builder().requestTimeout(TIMEOUT).build());
        }

        private static SSLContext tls(Keys task) throws Exception {
            var chain = Pem.certificates(Files.readString(Path.of(task.getString("Cert"))));
            var roots = Pem.certificates(Files.readString(Path.of(task.getString("CA"))));
            String keyPem = Files.readString(Path.of(task.getString("Key")));
            var key = PrivateKeys.parseFor(keyPem, chain.getFirst().getPublicKey());
            return TlsContexts.fresh(
                    chain, key.orElseThrow(), presented -> BrokerVerifier.buildChain(presented, roots, Instant.now()));
        }

        @Override
        public void publish(byte[] body) throws Exception {
            jetStream.publish(NAME, body);
        }

        @Override
        public CompletableFuture<?> publishAsync(byte[] body) {
            return jetStream.publishAsync(NAME, body);
        }

        @Override
        public void createGroup() throws Exception {
            ConsumerConfiguration configuration = ConsumerConfiguration.builder()
                    .durable(NAME)
                    .ackPolicy(AckPolicy.Explicit)
                    .maxAckPending(Integer.MAX_VALUE)
                    .build();
            connection.jetStreamManagement().addOrUpdateConsumer(NAME, configuration);
        }

        @Override
        public AutoCloseable consume(Consumer<byte[]> callback) throws Exception {
            ConsumeOptions options = ConsumeOptions.builder().batchSize(WINDOW).build();
            return jetStream.getConsumerContext(NAME, NAME).consume(options, message -> {
                message.ack();
                callback.accept(message.getData());
            });
        }

        @Override
        public long unsettled() throws Exception {
            var info = connection.jetStreamManagement().getConsumerInfo(NAME, NAME);
            return info.getNumPending() + info.getNumAckPending();
        }

        @Override
        public void close() throws InterruptedException {
            connection.close();
        }
    }
}
