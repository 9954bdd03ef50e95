package io.github.waxwingmq.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/**
 * The future of an asynchronous operation. It completes on the callback thread, and notices whether the application has
 * looked at it. Canceling it does not withdraw the operation.
 */
final class AsyncResult<T extends @Nullable Object> extends CompletableFuture<T> implements Completion<T>, Runnable {
    private final Callbacks callbacks;
    private final @Nullable UnreadFailures unread;
    private final @Nullable Completion<T> observer;
    private volatile boolean read;

    // Written before this is handed to the callback thread.
    private @Nullable T value;
    private volatile @Nullable WaxwingException error;

    /** {@code observer} gets the result on the callback thread, just before the future completes. */
    AsyncResult(Callbacks callbacks, @Nullable UnreadFailures unread, @Nullable Completion<T> observer) {
        this.callbacks = callbacks;
        this.unread = unread;
        this.observer = observer;
    }

    @Override
    public void succeed(T result) {
        value = result;
        callbacks.execute(this);
    }

    @Override
    public void fail(WaxwingException failure) {
        synchronized (this) {
            error = failure;
            if (unread != null && !read) {
                unread.add(this, failure);
            }
        }
        callbacks.execute(this);
    }

    @Override
    public void run() {
        WaxwingException failure = error;
        try {
            if (observer != null && failure == null) {
                observer.succeed(value);
            } else if (observer != null) {
                observer.fail(failure);
            }
        } finally {
            finish(failure);
        }
    }

    private void finish(@Nullable WaxwingException failure) {
        if (failure == null) {
            complete(value);
            return;
        }

        // CompletableFuture.allOf and anyOf call no method that could be overridden.
        if (getNumberOfDependents() > 0) {
            markRead();
        }
        if (unread != null && !read) {
            unread.log(failure);
        }
        completeExceptionally(failure);
    }

    /** Returns whether the operation has succeeded, without counting as a look at it. */
    boolean hasSucceeded() {
        return isDone() && error == null;
    }

    private synchronized void markRead() {
        if (!read && error != null && unread != null) {
            unread.remove(this);
        }
        read = true;
    }

    /** Every dependent stage is created here. */
    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        markRead();
        return new CompletableFuture<>();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        markRead();
        return super.get();
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        markRead();
        return super.get(timeout, unit);
    }

    @Override
    public T join() {
        markRead();
        return super.join();
    }

    @Override
    public T getNow(T valueIfAbsent) {
        if (isDone()) {
            markRead();
        }
        return super.getNow(valueIfAbsent);
    }

    /** From Java 19 on, this overrides a method that would otherwise not count as a look. */
    public Throwable exceptionNow() {
        if (!isCompletedExceptionally() || isCancelled()) {
            throw new IllegalStateException("the operation has not failed");
        }
        return handle((result, failure) -> failure).join();
    }

    @Override
    public boolean isCompletedExceptionally() {
        if (isDone()) {
            markRead();
        }
        return super.isCompletedExceptionally();
    }
}
