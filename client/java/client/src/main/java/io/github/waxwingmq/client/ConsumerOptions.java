package io.github.waxwingmq.client;

import java.time.Duration;

/** The options of a {@link GroupConsumer}. They are immutable: each {@code with} method returns a copy. */
public final class ConsumerOptions {
    final int window;
    final Duration timeLimit;

    private ConsumerOptions(int window, Duration timeLimit) {
        this.window = window;
        this.timeLimit = timeLimit;
    }

    /** Returns a window of 4,096 records, and no time limit. */
    public static ConsumerOptions defaults() {
        return new ConsumerOptions(Member.DEFAULT_WINDOW, Arguments.FOREVER);
    }

    /** Sets the most unsettled records that the consumer holds, from 1 to 10,000. */
    public ConsumerOptions withWindow(int window) {
        Arguments.range("window", window, 1, WorkerOptions.CONCURRENCY_MAX);
        return new ConsumerOptions(window, timeLimit);
    }

    /** Fails a job that is not settled within this time after it was fetched. */
    public ConsumerOptions withTimeLimit(Duration timeLimit) {
        return new ConsumerOptions(window, Arguments.positive("the time limit", timeLimit));
    }
}
