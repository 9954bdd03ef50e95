package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * One operation with a timeout, which may take several requests. It repeats a request over new connections until that
 * has a definite response, and tracks whether a write may have had an effect. All methods need the link's lock.
 */
final class Call<T extends @Nullable Object> implements Link.User {
    private static final long BACKOFF_MILLIS_MAX = 2000;

    enum Mode {
        /** The request changes nothing that the caller is told about. */
        READ,
        /** The broker recognizes a repeat, or a repeat changes nothing. */
        REPEATABLE,
        /** The request is not sent again once an attempt may have had an effect. */
        ONCE
    }

    private final Link link;
    private final String operation;
    private final boolean isWrite;
    private final Completion<T> completion;
    private final List<Runnable> cleanups = new ArrayList<>(2);

    private @Nullable Consumer<Connection> awaitingConnection;
    private @Nullable Consumer<WaxwingException> recovery;
    private @Nullable WaxwingException lastFailure;
    private @Nullable WaxwingException failure;
    private boolean uncertain;
    private boolean ended;

    Call(Link link, String operation, boolean isWrite, Completion<T> completion) {
        this.link = link;
        this.operation = operation;
        this.isWrite = isWrite;
        this.completion = completion;
    }

    /** Runs a call in the current thread, which must not hold the lock, and returns its result. */
    static <T extends @Nullable Object> T run(
            Link link, String operation, boolean isWrite, Duration timeout, Consumer<Call<T>> firstStep) {
        Waiter<T> waiter = new Waiter<>();
        Call<T> call = new Call<>(link, operation, isWrite, waiter);
        link.locked(() -> call.start(timeout.toNanos(), () -> firstStep.accept(call)));
        return waiter.await(link, call::end);
    }

    void start(long timeoutNanos, Runnable firstStep) {
        step(() -> {
            link.hold(this);
            Link.Timer timer = link.after(timeoutNanos, this::timeOut);
            onEnd(() -> timer.cancel());
            firstStep.run();
        });
    }

    /** Runs a step unless the call has ended. A WaxwingException from the step fails the call. */
    void step(Runnable step) {
        if (ended) {
            return;
        }

        try {
            step.run();
        } catch (WaxwingException e) {
            fail(e);
        }
    }

    /** Returns why the call has ended, unless it has succeeded. */
    @Nullable
    WaxwingException failure() {
        return failure;
    }

    /** Returns whether an attempt without a definite response may have had an effect. */
    boolean isUncertain() {
        return uncertain;
    }

    void setUncertain(boolean value) {
        uncertain = value;
    }

    /** Notes what the call waits for, to explain a timeout. */
    void setLastFailure(WaxwingException error) {
        lastFailure = error;
    }

    void onEnd(Runnable cleanup) {
        cleanups.add(cleanup);
    }

    /** Gives the next failure of a step or a request to a handler, which ends the call or goes on with it. */
    void recoverOnce(Consumer<WaxwingException> handler) {
        recovery = handler;
    }

    void whenConnected(Consumer<Connection> next) {
        Connection connection = link.connection();
        if (connection == null) {
            awaitingConnection = next;
        } else {
            next.accept(connection);
        }
    }

    <R> void ask(Outbound request, Mode mode, Class<R> type, Consumer<R> next) {
        attempt(request, mode, type, next, 0);
    }

    private <R> void attempt(Outbound request, Mode mode, Class<R> type, Consumer<R> next, int failures) {
        whenConnected(connection -> {
            // A definite response clears the doubt about this attempt, but not about earlier ones.
            boolean earlier = uncertain;
            uncertain |= mode != Mode.READ;

            Consumer<R> onResponse = response -> step(() -> {
                uncertain = earlier;
                next.accept(response);
            });
            connection.ask(
                    request,
                    type,
                    onResponse,
                    refusal -> step(() -> {
                        WaxwingException error = refusal.error();
                        uncertain = earlier || (error.isUnknown() && mode != Mode.READ);
                        if (error.isUnknown() ? mode == Mode.ONCE : !error.isTransient()) {
                            throw error;
                        }

                        lastFailure = error;
                        long maxMillis =
                                error.code() == ErrorCode.OVERLOADED ? Backoff.OVERLOADED_MILLIS : BACKOFF_MILLIS_MAX;
                        link.after(
                                Backoff.nanos(failures, maxMillis),
                                () -> step(() -> attempt(request, mode, type, next, failures + 1)));
                    }));
        });
    }

    @Override
    public void onConnected(Connection connection) {
        Consumer<Connection> next = awaitingConnection;
        awaitingConnection = null;
        if (next != null) {
            step(() -> next.accept(connection));
        }
    }

    void succeed(T value) {
        if (finish(null)) {
            completion.succeed(value);
        }
    }

    private void fail(WaxwingException error) {
        Consumer<WaxwingException> handler = recovery;
        recovery = null;
        if (handler == null) {
            end(error);
        } else {
            step(() -> handler.accept(error));
        }
    }

    private void timeOut() {
        end(WaxwingException.timedOut(link.problem() != null ? link.problem() : lastFailure));
    }

    @Override
    public void end(WaxwingException reason) {
        if (finish(reason)) {
            completion.fail(isWrite ? reason.duringWrite(operation, uncertain) : reason.during(operation));
        }
    }

    private boolean finish(@Nullable WaxwingException reason) {
        if (ended) {
            return false;
        }

        ended = true;
        failure = reason;
        link.release(this);
        cleanups.forEach(Runnable::run);
        return true;
    }
}
