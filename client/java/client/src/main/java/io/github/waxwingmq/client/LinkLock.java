package io.github.waxwingmq.client;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;

/**
 * A lock whose waiters do not depend on each other.
 *
 * <p>A ReentrantLock wakes only its first waiter. If that is a virtual thread, and busy handlers occupy all carriers,
 * the other waiters sleep on although the lock is free. The client would then neither ping nor extend leases.
 */
final class LinkLock {
    private static final long RETRY_MILLIS = 10;

    private final ReentrantLock lock = new ReentrantLock();

    /** Each try takes a free lock at once, ahead of all waiters. */
    void lock() {
        boolean interrupted = false;
        boolean held = lock.tryLock();
        while (!held) {
            try {
                held = lock.tryLock(RETRY_MILLIS, TimeUnit.MILLISECONDS);
            } catch (InterruptedException e) {
                interrupted = true;
            }
        }

        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    void unlock() {
        lock.unlock();
    }

    Signal newSignal() {
        return new Signal();
    }

    /** Replaces a Condition, whose waiters would queue for the lock. Callers hold the lock exactly once. */
    final class Signal {
        private final List<Thread> waiters = new ArrayList<>();

        void signalAll() {
            waiters.forEach(LockSupport::unpark);
            waiters.clear();
        }

        /** Releases the lock while it waits, and returns the time left. It may return early without a signal. */
        long awaitNanos(long nanos) throws InterruptedException {
            long deadline = System.nanoTime() + nanos;
            waiters.add(Thread.currentThread());
            unlock();
            LockSupport.parkNanos(this, nanos);
            lock();
            waiters.remove(Thread.currentThread());

            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            return deadline - System.nanoTime();
        }

        void await() throws InterruptedException {
            awaitNanos(Arguments.FOREVER.toNanos());
        }
    }
}
