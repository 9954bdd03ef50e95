package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Threads;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs the application's callbacks, so that they never hold up a connection. One thread runs them in order. If one
 * blocks, for example by waiting for another publish, a further thread takes over the rest.
 */
@SuppressWarnings("ReferenceEquality") // Tasks and turns are told apart by identity.
final class Callbacks implements Executor {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    private static final long IDLE_WAIT_SECONDS = 5;

    private final ExecutorService threads = Executors.newCachedThreadPool(Threads.daemons("waxwing-callback"));
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();

    /** The size of {@link #tasks}, which that queue could only find by counting. */
    private final AtomicInteger waiting = new AtomicInteger();

    private final ThreadLocal<Boolean> isDrainer = ThreadLocal.withInitial(() -> false);

    /** Identifies the drainer that may take tasks. It is null while there is none. */
    private final AtomicReference<@Nullable Object> turn = new AtomicReference<>();

    /** Guarded by the link's lock. */
    private @Nullable Runnable headAtLastTick;

    @Override
    public void execute(Runnable task) {
        waiting.incrementAndGet();
        tasks.add(task);
        startUnlessTaken(null);
    }

    /** Returns how many tasks are waiting. A callback gets 0, because they may all be waiting for it. */
    int backlog() {
        return isDrainer.get() ? 0 : waiting.get();
    }

    /** Called at each tick. If the same task is still waiting, the one before it has blocked for a whole tick. */
    void bypassIfBlocked() {
        Runnable head = tasks.peek();
        if (head != null && head == headAtLastTick) {
            startUnlessTaken(turn.get());
        }
        headAtLastTick = head;
    }

    /** Waits until the tasks so far have run. Every 5 s, it gives up if none has started or the timeout has passed. */
    void awaitIdle(Duration timeout) throws InterruptedException {
        long start = System.nanoTime();
        CountDownLatch reached = new CountDownLatch(1);
        execute(reached::countDown);

        int before = waiting.get();
        while (!reached.await(IDLE_WAIT_SECONDS, TimeUnit.SECONDS)) {
            int left = waiting.get();
            if (left >= before || timeout.compareTo(Duration.ofNanos(System.nanoTime() - start)) <= 0) {
                LOG.warn("{} callbacks have not finished, but the client closes", left);
                return;
            }
            before = left;
        }
    }

    /** Later tasks run in their caller's thread. */
    void shutdown() {
        threads.shutdown();
    }

    private void startUnlessTaken(@Nullable Object expected) {
        if (turn.get() != expected) {
            return;
        }

        Object own = new Object();
        if (turn.compareAndSet(expected, own)) {
            try {
                threads.execute(() -> {
                    isDrainer.set(true);
                    drain(own);
                });
            } catch (RejectedExecutionException closed) {
                drain(own);
            }
        }
    }

    private void drain(Object own) {
        while (turn.get() == own) {
            Runnable task = tasks.poll();
            if (task != null) {
                waiting.decrementAndGet();
                run(task);
                continue;
            }

            // A task that arrives just before the turn is given up has started no drainer.
            if (!turn.compareAndSet(own, null) || tasks.isEmpty() || !turn.compareAndSet(null, own)) {
                return;
            }
        }
    }

    private static void run(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException e) {
            LOG.error("a callback has failed", e);
        }
    }
}
