package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * A fetched record. Its lease is extended until you settle or release it, so do that even if it {@linkplain
 * #isCanceled is canceled}. Any thread may call these methods.
 *
 * <p>Each future completes when the outcome is durable on a majority. It fails with {@link ErrorCode#LEASE_LOST} if the
 * outcome came too late, and with {@link UnknownOutcomeException} after the client's timeout. A second outcome for one
 * job throws IllegalStateException.
 */
public final class Job extends Delivery {
    private final Fetcher fetcher;
    private final AtomicBoolean settled = new AtomicBoolean();

    Job(Content content, Frames.Run run, int index, Fetcher fetcher) {
        super(content, run, index);
        this.fetcher = fetcher;
    }

    /** Marks the record as done. */
    public CompletableFuture<Void> ack() {
        return settle(Verdict.ACK);
    }

    /** Fails this attempt. The record comes again after the group's backoff. */
    public CompletableFuture<Void> retry(String reason) {
        return settle(Verdict.retry(reason, null));
    }

    /** Fails this attempt. The record comes again after the delay, which is at most a year. */
    public CompletableFuture<Void> retry(String reason, Duration delay) {
        return settle(Verdict.retry(reason, Arguments.delay(delay)));
    }

    /** Makes the record dead at once. */
    public CompletableFuture<Void> reject(String reason) {
        return settle(Verdict.reject(reason));
    }

    /** Has the record come again after the delay, which is at most a year, without using up an attempt. */
    public CompletableFuture<Void> postpone(Duration delay) {
        return settle(Verdict.postpone(Arguments.delay(delay)));
    }

    /** Hands the record back at once, without using up an attempt. It does nothing after another outcome. */
    public void release() {
        if (settled.compareAndSet(false, true)) {
            fetcher.release(this);
        }
    }

    private CompletableFuture<Void> settle(Verdict verdict) {
        if (!settled.compareAndSet(false, true)) {
            throw new IllegalStateException(this + " is already settled; settle each job only once");
        }
        return fetcher.settle(this, verdict);
    }
}
