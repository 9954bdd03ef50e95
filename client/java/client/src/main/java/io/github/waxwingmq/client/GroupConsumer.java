package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.List;

/** A group member that fetches batches. It outlives lost connections, and is thread-safe. */
public interface GroupConsumer extends AutoCloseable {
    /**
     * Returns up to {@code count} jobs as soon as there is one, or none after {@code wait}. The broker sends records
     * only while a call waits, so a wait below 100 ms counts as 100 ms.
     *
     * @throws WaxwingException if the consumer is closed, the broker has ended it, or the thread is interrupted
     */
    List<Job> fetch(int count, Duration wait);

    /** Waits up to 5 s for open settlements, and leaves. An unsettled job uses up its attempt unless you release it. */
    @Override
    void close();
}
