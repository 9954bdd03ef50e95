package io.github.waxwingmq.client;

import java.util.concurrent.TimeUnit;
import java.util.function.ToLongFunction;

/** Counts the publishes without an outcome, and limits their memory. All methods need the link's lock. */
final class PublishBuffer {
    /** The approximate size of a record's objects and future. */
    static final int RECORD_OVERHEAD_BYTES = 256;

    /** How many times the limit may wait for full queues, besides other records. */
    private static final int BLOCKED_BUFFERS_MAX = 3;

    private final Link link;
    private final long limit;
    private final LinkLock.Signal freed;
    private long used;
    private boolean closing;

    PublishBuffer(Link link, long limit) {
        this.link = link;
        this.limit = limit;
        this.freed = link.lock.newSignal();
    }

    /**
     * Waits for room, and takes it. Otherwise it throws a WaxwingException.
     *
     * @param blockedBesides returns the bytes that wait for full queues other than a topic, and so must not block it
     */
    void reserve(long recordBytes, String topic, long deadline, ToLongFunction<String> blockedBesides) {
        long bytes = recordBytes + RECORD_OVERHEAD_BYTES;
        while (true) {
            link.checkOpen();
            if (closing) {
                throw WaxwingException.closed();
            }

            // A publish whose callback has not run yet still occupies memory.
            long backlogBytes = (long) link.callbacks.backlog() * RECORD_OVERHEAD_BYTES;
            if (backlogBytes <= limit && hasRoom(bytes, topic, blockedBesides)) {
                used += bytes;
                return;
            }

            long now = System.nanoTime();
            if (now - deadline >= 0 && !link.isThrottled(now)) {
                throw new WaxwingException(
                        ErrorCode.BUFFER_FULL,
                        "the publish buffer of " + limit + " bytes stayed full until the timeout");
            }

            // Callbacks, and a queue that turns out to be full, free room without a signal.
            try {
                freed.awaitNanos(TimeUnit.MILLISECONDS.toNanos(backlogBytes > limit ? 1 : Link.TICK_MILLIS));
            } catch (InterruptedException e) {
                throw WaxwingException.interrupted(e);
            }
        }
    }

    private boolean hasRoom(long bytes, String topic, ToLongFunction<String> blockedBesides) {
        return fits(used, bytes)
                || fits(used - Math.min(blockedBesides.applyAsLong(topic), BLOCKED_BUFFERS_MAX * limit), bytes);
    }

    /** An empty buffer takes any record, so that one above the limit can still be published. */
    private boolean fits(long present, long bytes) {
        return present == 0 || present + bytes <= limit;
    }

    void release(long recordBytes) {
        used -= recordBytes + RECORD_OVERHEAD_BYTES;
        freed.signalAll();
    }

    /** Refuses further records, and waits until the present ones have their outcome, or the time is over. */
    void drain(long nanos) throws InterruptedException {
        closing = true;
        long left = nanos;
        while (used > 0 && left > 0) {
            left = freed.awaitNanos(left);
        }
    }
}
