package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.Iterator;
import org.jspecify.annotations.Nullable;

/**
 * The records of some topics, in the order of each partition. After a lost connection it continues without loss or
 * repetition. Any thread may read from it or close it.
 *
 * <p>Reading throws a {@link WaxwingException} if the broker has ended the subscription or the thread is interrupted.
 * It also throws once for each gap, unless {@link SubscribeOptions#withGapHandler} is set; you may read on after that.
 */
public interface Subscription extends Iterable<Message>, AutoCloseable {
    /** Waits for the next record. Returns null once the subscription is closed or has stopped at the end. */
    @Nullable
    Message take();

    /** Like {@link #take()}, but also returns null after the timeout. */
    @Nullable
    Message poll(Duration timeout);

    /** Returns an iterator that takes records until the subscription is closed or has stopped at the end. */
    @Override
    Iterator<Message> iterator();

    /** Ends the subscription, and drops the records that were not read. */
    @Override
    void close();
}
