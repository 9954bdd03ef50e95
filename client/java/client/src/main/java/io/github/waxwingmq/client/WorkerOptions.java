package io.github.waxwingmq.client;

import java.time.Duration;

/** The options of a {@link Worker}. They are immutable: each {@code with} method returns a copy. */
public final class WorkerOptions {
    /** The protocol's limit for the window of a member or a responder. */
    static final int CONCURRENCY_MAX = 10_000;

    final int concurrency;
    final Duration grace;
    final Duration timeLimit;

    private WorkerOptions(int concurrency, Duration grace, Duration timeLimit) {
        this.concurrency = concurrency;
        this.grace = grace;
        this.timeLimit = timeLimit;
    }

    /** Runs up to this many handlers at once, from 1 to 10,000. */
    public static WorkerOptions concurrency(int concurrency) {
        Arguments.range("concurrency", concurrency, 1, CONCURRENCY_MAX);
        return new WorkerOptions(concurrency, Duration.ofSeconds(5), Arguments.FOREVER);
    }

    /** Sets how long running handlers may go on after a stop. Default: 5 s. */
    public WorkerOptions withGrace(Duration grace) {
        return new WorkerOptions(concurrency, Arguments.waitTime("grace", grace), timeLimit);
    }

    /**
     * Interrupts a handler after this time. A group's record then counts as failed, and the next one starts even if the
     * handler ignores the interrupt. Default: no limit.
     */
    public WorkerOptions withTimeLimit(Duration timeLimit) {
        return new WorkerOptions(concurrency, grace, Arguments.positive("the time limit", timeLimit));
    }
}
