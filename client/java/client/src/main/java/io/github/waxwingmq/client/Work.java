package io.github.waxwingmq.client;

import org.jspecify.annotations.Nullable;

/** A delivery that the application has got and not settled. Its fields need the link's lock, except {@link #thread}. */
final class Work {
    enum Lease {
        HELD,
        /** The lease may have ended. The work is canceled, but the acknowledgement of a fetched job may still count. */
        UNCERTAIN,
        LOST
    }

    final Delivery delivery;
    final long started = System.nanoTime();
    Lease lease = Lease.HELD;

    /** The thread that runs its handler. That thread sets it, and clears it under the lock. */
    volatile @Nullable Thread thread;

    Work(Delivery delivery) {
        this.delivery = delivery;
    }

    void cancel() {
        delivery.cancel();
        Thread handler = thread;
        if (handler != null) {
            handler.interrupt();
        }
    }

    /** The cancellation may have caused a failure that follows it, so such a failure uses up no attempt. */
    boolean excuses(Verdict verdict) {
        return verdict.isFailure() && lease != Lease.HELD;
    }
}
