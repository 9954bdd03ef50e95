package io.github.waxwingmq.client;

import java.util.concurrent.CompletableFuture;

/** A group member that calls a {@link Handler}, or a responder. It outlives lost connections, and is thread-safe. */
public interface Worker extends AutoCloseable {
    /**
     * Returns a future that completes after a stop. It fails with a {@link WaxwingException} if the worker cannot go
     * on, for example because its group was deleted or its certificate was revoked. The library's threads do not keep
     * the JVM alive, so a main method can end with {@code worker.done().join()}.
     */
    CompletableFuture<Void> done();

    /** Returns whether the worker has stopped or failed. */
    boolean isDone();

    /**
     * Begins a graceful stop, and returns {@link #done()}. No further handler starts. Running ones may finish within
     * the grace period, and their outcomes become durable. The others are interrupted, and their records are handed
     * back without using up an attempt.
     */
    CompletableFuture<Void> stop();

    /** Stops the worker and waits for that. A handler must call {@link #stop()} instead, or it waits for itself. */
    @Override
    void close();
}
