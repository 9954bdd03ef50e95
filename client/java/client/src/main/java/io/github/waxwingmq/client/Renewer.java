package io.github.waxwingmq.client;

import java.util.Objects;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Keeps a certificate current, on a thread of its own, so that a slow issuer never delays a reconnect. */
final class Renewer {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    private static final long POLL_MILLIS = 1000;
    private static final long RETRY_MILLIS_MAX = 30_000;
    private static final long CHECK_NANOS = TimeUnit.MINUTES.toNanos(1);

    /** Backoff begins at this step, so the first retry comes after about a second. */
    private static final int FIRST_RETRY_STEP = 4;

    private final Renewal renewal;
    private final Issuer issuer;
    private final CountDownLatch closed = new CountDownLatch(1);

    // Guarded by this, which is held while a broker is asked.
    private int failures;
    private long retryAt = System.nanoTime();
    private long checkAt = System.nanoTime();
    private @Nullable String lastProblem;

    Renewer(Renewal renewal, Issuer issuer) {
        this.renewal = renewal;
        this.issuer = issuer;
    }

    /**
     * Gets a certificate if the client cannot connect without one. Before the first connection, it also replaces one
     * that is due, because a short-lived program may end before the background thread does that.
     */
    void prepare(boolean firstConnection) {
        Renewal.Need need = renewal.need();
        if (need == Renewal.Need.URGENT) {
            synchronized (this) {
                if (renewal.need() == Renewal.Need.URGENT) {
                    renewal.replace();
                }
            }
        } else if (need == Renewal.Need.DUE && firstConnection) {
            step();
        }
    }

    /** Runs until {@link #close}. */
    void run() {
        try {
            while (!closed.await(POLL_MILLIS, TimeUnit.MILLISECONDS)) {
                step();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    void close() {
        closed.countDown();
        issuer.close();
    }

    private synchronized void step() {
        long now = System.nanoTime();
        if (now - retryAt < 0) {
            return;
        }

        try {
            if (renewal.need() != Renewal.Need.NONE) {
                replace();
            } else if (now - checkAt >= 0) {
                // A failed check waits for its next turn, so that its backoff cannot delay a renewal.
                checkAt = now + CHECK_NANOS;
                renewal.check();
                lastProblem = null;
            }
        } catch (RuntimeException e) {
            if (closed.getCount() > 0 && !Objects.equals(e.getMessage(), lastProblem)) {
                LOG.warn("{}; trying again", e.getMessage());
            }
            lastProblem = e.getMessage();
        }
    }

    /** The backoff also covers a certificate that is due at once, which a wrong clock would renew in a loop. */
    private void replace() {
        retryAt = System.nanoTime() + Backoff.nanos(FIRST_RETRY_STEP + failures, RETRY_MILLIS_MAX);
        failures++;
        renewal.replace();

        if (renewal.need() == Renewal.Need.NONE) {
            LOG.info("the certificate is renewed");
            failures = 0;
            retryAt = System.nanoTime();
            lastProblem = null;
        }
    }
}
