package io.github.waxwingmq.client;

/** A record that a group has leased to this member. The library extends the lease until the record is settled. */
public class Delivery extends Message {
    private volatile boolean canceled;

    Delivery(Content content, Frames.Run run, int index) {
        super(content, run, index);
    }

    /** Returns the number of this attempt, from 1. Postponed deliveries do not count. */
    public long attempt() {
        return run.attempt() - run.postponed();
    }

    /** Returns how often the record was postponed. */
    public long postponed() {
        return run.postponed();
    }

    /**
     * Returns whether the work should end, because another member may get the record. That happens when the lease is
     * lost, the time limit has passed, or the grace period of a stop has. A handler's thread is also interrupted then,
     * and its return no longer acknowledges the record.
     */
    public boolean isCanceled() {
        return canceled;
    }

    void cancel() {
        canceled = true;
    }
}
