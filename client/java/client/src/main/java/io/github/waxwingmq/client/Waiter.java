package io.github.waxwingmq.client;

import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Lets a thread wait for an operation. The connection's reader wakes it directly. */
final class Waiter<T extends @Nullable Object> implements Completion<T> {
    private final CountDownLatch done = new CountDownLatch(1);

    // Written before done is counted down.
    private @Nullable T value;
    private @Nullable WaxwingException error;

    @Override
    public void succeed(T result) {
        value = result;
        done.countDown();
    }

    @Override
    public void fail(WaxwingException failure) {
        error = failure;
        done.countDown();
    }

    /** Returns the result. After an interrupt, {@code abort} runs under the lock, and must complete this waiter. */
    T await(Link link, Consumer<WaxwingException> abort) {
        try {
            done.await();
        } catch (InterruptedException e) {
            link.locked(() -> abort.accept(WaxwingException.interrupted(e)));
        }

        if (error != null) {
            throw error.here();
        }
        return value;
    }
}
