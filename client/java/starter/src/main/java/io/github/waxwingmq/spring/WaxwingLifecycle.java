package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.Health;
import io.github.waxwingmq.client.WaxwingClient;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.SmartLifecycle;

/** Starts and stops the listeners and responders with the application context. */
final class WaxwingLifecycle implements SmartLifecycle, SmartInitializingSingleton {
    /** As for Kafka's listeners: they start after the web server, and stop before it and all other beans. */
    private static final int PHASE = Integer.MAX_VALUE - 100;

    private final WaxwingClient client;
    private final EndpointScanner scanner;
    private final Declarations declarations;
    private volatile List<Endpoint> endpoints = List.of();
    private volatile @Nullable Supervisor supervisor;

    WaxwingLifecycle(WaxwingClient client, EndpointScanner scanner, Declarations declarations) {
        this.client = client;
        this.scanner = scanner;
        this.declarations = declarations;
    }

    @Override
    public void afterSingletonsInstantiated() {
        endpoints = scanner.scan();
    }

    @Override
    public synchronized void start() {
        if (supervisor == null) {
            Supervisor next = new Supervisor(client, declarations, endpoints);
            next.start();
            supervisor = next;
        }
    }

    @Override
    public void stop() {
        beginStop().join();
    }

    @Override
    @SuppressWarnings("FutureReturnValueIgnored") // A stop never fails.
    public void stop(Runnable callback) {
        beginStop().thenRun(callback);
    }

    private synchronized CompletableFuture<?> beginStop() {
        Supervisor running = supervisor;
        supervisor = null;
        return running == null ? CompletableFuture.completedFuture(null) : running.stop();
    }

    @Override
    public boolean isRunning() {
        return supervisor != null;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }

    /** Returns why the application cannot do its work, or nothing if it can. It takes at most 2 s. */
    Optional<String> problem() {
        Health health = client.health();
        if (!health.ok()) {
            return Optional.of(health.reason());
        }

        Supervisor running = supervisor;
        return running == null ? Optional.of("the listeners are stopped") : running.problem();
    }
}
