package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.ErrorCode;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.WaxwingException;
import io.github.waxwingmq.client.Worker;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Declares topics and groups, and keeps the listeners and responders running, from one start of the application context
 * to its stop. Its thread keeps the JVM alive, so a worker needs no web server.
 */
final class Supervisor {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingLifecycle.class);

    private static final long RETRY_SECONDS = 5;

    private final WaxwingClient client;
    private final Declarations declarations;
    private final List<Endpoint> endpoints;
    private final Thread thread = new Thread(this::run, "waxwing-listeners");
    private final CountDownLatch stopping = new CountDownLatch(1);
    private final CompletableFuture<@Nullable Void> stopped = new CompletableFuture<>();

    /** The latest worker of each endpoint, by its index. */
    private final Map<Integer, Worker> workers = new ConcurrentHashMap<>();

    private volatile String lastFailure = "";

    Supervisor(WaxwingClient client, Declarations declarations, List<Endpoint> endpoints) {
        this.client = client;
        this.declarations = declarations;
        this.endpoints = endpoints;
    }

    /** A mistake, such as a missing group or permission, fails the startup. An outage only delays the listeners. */
    void start() {
        try {
            declarations.create();
            for (int i = 0; i < endpoints.size(); i++) {
                startEndpoint(i);
            }
        } catch (RuntimeException e) {
            if (!(e instanceof WaxwingException failure && failure.code() == ErrorCode.TIMEOUT)) {
                stopWorkers();
                throw e;
            }
            report(e);
        }

        thread.setDaemon(endpoints.isEmpty());
        thread.start();
    }

    /** Returns a future that completes when all workers have stopped. */
    CompletableFuture<@Nullable Void> stop() {
        // The interrupt ends a call that waits for a broker.
        stopping.countDown();
        thread.interrupt();
        return stopped;
    }

    /** Returns what is not running, or nothing if all is. */
    Optional<String> problem() {
        List<String> missing = IntStream.range(0, endpoints.size())
                .filter(i -> !isRunning(i))
                .mapToObj(i -> endpoints.get(i).description())
                .toList();
        if (missing.isEmpty() && declarations.areCreated()) {
            return Optional.empty();
        }

        String what = declarations.areCreated()
                ? "not running: " + String.join(", ", missing)
                : "topics or groups are not declared yet";
        return Optional.of(lastFailure.isEmpty() ? what : what + " (" + lastFailure + ")");
    }

    private boolean isRunning(int index) {
        Worker worker = workers.get(index);
        return worker != null && !worker.isDone();
    }

    private void run() {
        try {
            do {
                repair();
            } while (!stopping.await(RETRY_SECONDS, TimeUnit.SECONDS));
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            stopWorkers();
            stopped.complete(null);
        }
    }

    /** A worker ends if its permission, certificate or group is gone, and an operator may bring each of them back. */
    private void repair() {
        // An unused client neither enrolls nor renews, and the application's first publish may be days away.
        if (!attempt(client::connect) || !attempt(declarations::create)) {
            return;
        }

        boolean complete = true;
        for (int i = 0; i < endpoints.size() && stopping.getCount() > 0; i++) {
            int index = i;
            if (!isRunning(index)) {
                complete &= attempt(() -> startEndpoint(index));
            }
        }
        if (complete) {
            lastFailure = "";
        }
    }

    private boolean attempt(Runnable step) {
        try {
            step.run();
            return true;
        } catch (RuntimeException e) {
            report(e);
            return false;
        }
    }

    private void report(RuntimeException failure) {
        String text = String.valueOf(failure.getMessage());
        if (!text.equals(lastFailure) && stopping.getCount() > 0) {
            LOG.warn("{}; trying again every {} s", text, RETRY_SECONDS);
        }
        lastFailure = text;
    }

    private void startEndpoint(int index) {
        Endpoint endpoint = endpoints.get(index);
        workers.put(index, endpoint.start().apply(client));
        LOG.info("started {}", endpoint.description());
    }

    /** All workers stop at once, so that they share the shutdown timeout. A failure was logged when it happened. */
    private void stopWorkers() {
        CompletableFuture<?>[] stops =
                workers.values().stream().map(Worker::stop).toArray(CompletableFuture[]::new);
        CompletableFuture.allOf(stops).exceptionally(failure -> null).join();
    }
}
