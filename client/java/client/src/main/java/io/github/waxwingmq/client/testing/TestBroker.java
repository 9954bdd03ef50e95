package io.github.waxwingmq.client.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.waxwingmq.client.ClientBuilder;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.internal.Json;
import io.github.waxwingmq.client.internal.Keys;
import io.github.waxwingmq.client.internal.Threads;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * A real broker on free ports, from {@code waxwing dev}. It allows everything, and leaves the user's contexts alone.
 * The program is {@code WAXWING_BINARY}, or {@code waxwing} on the PATH. It is thread-safe.
 */
public final class TestBroker implements AutoCloseable {
    private static final long START_SECONDS = 120;
    private static final long STOP_SECONDS = 30;

    private final Process process;
    private final Path directory;
    private final Keys ready;
    private final Thread exitHook = new Thread(this::stop, "waxwing-test-broker");

    private TestBroker(Process process, Path directory, Keys ready) {
        this.process = process;
        this.directory = directory;
        this.ready = ready;
    }

    /** Starts one node. */
    public static TestBroker start() {
        return start(1);
    }

    /**
     * Starts 1, 3 or 5 nodes, and waits until they are ready.
     *
     * @throws UncheckedIOException with the broker's log if it does not start
     */
    public static TestBroker start(int nodes) {
        try {
            Path directory = Files.createTempDirectory("waxwing-");
            try {
                return start(nodes, directory);
            } catch (IOException e) {
                delete(directory);
                throw e;
            }
        } catch (IOException e) {
            throw new UncheckedIOException("start a test broker: " + e.getMessage(), e);
        }
    }

    private static TestBroker start(int nodes, Path directory) throws IOException {
        Path log = directory.resolve("log");
        ProcessBuilder command = new ProcessBuilder(
                binary(),
                "dev",
                "-o",
                "json",
                "--no-context",
                "--dir",
                directory.resolve("dev").toString(),
                "--listen",
                "127.0.0.1:0",
                "--nodes",
                Integer.toString(nodes));
        command.redirectError(log.toFile());

        // The user's variables must not configure this broker.
        command.environment().keySet().removeIf(name -> name.startsWith("WAXWING_"));

        Process process;
        try {
            process = command.start();
        } catch (IOException e) {
            throw new IOException(e.getMessage() + "; install waxwing, or set WAXWING_BINARY", e);
        }

        try {
            TestBroker broker = new TestBroker(process, directory, Json.parseObject(awaitReadyLine(process)));
            Runtime.getRuntime().addShutdownHook(broker.exitHook);
            return broker;
        } catch (IOException e) {
            terminate(process);
            throw new IOException(e.getMessage() + "\n" + Files.readString(log), e);
        }
    }

    /** Returns the program that {@link #start} runs. */
    public static String binary() {
        return System.getenv().getOrDefault("WAXWING_BINARY", "waxwing");
    }

    /** The broker prints one line of JSON when it is ready. */
    private static String awaitReadyLine(Process process) throws IOException {
        CompletableFuture<@Nullable String> line = new CompletableFuture<>();
        Threads.start("waxwing-test-broker", () -> {
            try (BufferedReader output = process.inputReader(UTF_8)) {
                line.complete(output.readLine());
                output.transferTo(Writer.nullWriter());
            } catch (IOException e) {
                line.complete(null);
            }
        });

        String ready =
                line.completeOnTimeout(null, START_SECONDS, TimeUnit.SECONDS).join();
        if (ready == null) {
            throw new IOException("the broker did not become ready");
        }
        return ready;
    }

    /** Returns a builder with the broker's addresses, and a certificate that may do everything. */
    public ClientBuilder clientBuilder() {
        return WaxwingClient.builder()
                .servers(servers())
                .certFile(Path.of(ready.getString("cert")))
                .keyFile(Path.of(ready.getString("key")))
                .caFile(Path.of(ready.getString("ca")));
    }

    /** Returns the nodes' addresses, each as HOST:PORT. */
    public List<String> servers() {
        return ready.getList("servers", String.class);
    }

    /** Returns the settings of {@link #clientBuilder} as environment variables, for the CLI and other processes. */
    public Map<String, String> environment() {
        return Map.of(
                "WAXWING_SERVER",
                String.join(",", servers()),
                "WAXWING_CERT",
                ready.getString("cert"),
                "WAXWING_KEY",
                ready.getString("key"),
                "WAXWING_CA",
                ready.getString("ca"),
                "WAXWING_CONFIG_DIR",
                directory.toString());
    }

    /** Returns the settings of {@link #clientBuilder} as properties of the Spring Boot starter. */
    public Map<String, String> springProperties() {
        return Map.of(
                "waxwing.servers",
                String.join(",", servers()),
                "waxwing.cert-file",
                ready.getString("cert"),
                "waxwing.key-file",
                ready.getString("key"),
                "waxwing.ca-file",
                ready.getString("ca"));
    }

    /** Stops the broker, and deletes its data. */
    @Override
    public void close() {
        stop();
        try {
            Runtime.getRuntime().removeShutdownHook(exitHook);
        } catch (IllegalStateException exiting) {
            // The hook is running, and finds nothing left to do.
        }
    }

    private synchronized void stop() {
        terminate(process);
        try {
            delete(directory);
        } catch (IOException e) {
            throw new UncheckedIOException("delete the test broker's data", e);
        }
    }

    /** SIGTERM comes first, so that the program stops the nodes that it has started. */
    private static void terminate(Process process) {
        List<ProcessHandle> nodes = process.descendants().toList();
        process.toHandle().destroy();
        process.onExit()
                .completeOnTimeout(process, STOP_SECONDS, TimeUnit.SECONDS)
                .join();

        nodes.forEach(ProcessHandle::destroyForcibly);
        process.destroyForcibly().onExit().join();
    }

    private static void delete(Path directory) throws IOException {
        if (!Files.exists(directory)) {
            return;
        }

        try (Stream<Path> files = Files.walk(directory)) {
            for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
                Files.delete(file);
            }
        }
    }
}
