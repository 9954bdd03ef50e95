package io.github.waxwingmq.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * The base of subscriptions, group members and responders, which register again over each new connection. Methods need
 * the link's lock unless they say that they take it.
 */
abstract class Registration implements Link.User {
    private static final long BACKOFF_MILLIS_MAX = 500;

    /** This many refusals in a row take about 10 s, which is longer than an election. */
    private static final int WARN_AFTER_FAILURES = 30;

    final Link link;
    final String operation;

    /** Each registration has its own ID, so that late frames of an earlier one find no receiver. */
    long sub;

    @Nullable
    Connection connection;

    /** The broker has accepted the present registration. */
    boolean accepted;

    @Nullable
    WaxwingException ended;

    private final CountDownLatch finished = new CountDownLatch(1);
    private final AsyncResult<@Nullable Void> done;
    private @Nullable Call<@Nullable Void> opening;
    private int failures;

    Registration(Link link, String operation) {
        this.link = link;
        this.operation = operation;
        this.done = new AsyncResult<>(link.callbacks, null, null);
    }

    /** Returns the frame that registers over a connection. */
    abstract Outbound register(Connection next);

    abstract void onAccepted(Object response);

    /** Handles a frame that has arrived for the present registration. */
    abstract void onMessage(Frames.Addressed message);

    /** Begins a graceful stop, which leads to {@link #end}. Repeating it has no effect. */
    abstract void beginStop();

    /** Returns whether leases are at risk if the link notices a dead node late. */
    boolean holdsRecords() {
        return false;
    }

    /** Takes the lock, and waits until the broker has accepted the first registration. */
    final void open() {
        Call.<@Nullable Void>run(link, operation, false, link.timeout, call -> {
            opening = call;
            call.onEnd(() -> {
                WaxwingException failure = call.failure();
                if (failure != null) {
                    end(failure);
                }
            });

            link.hold(this);
            sub = link.route(this);
            Connection present = link.connection();
            if (present != null) {
                onConnected(present);
            }
        });
    }

    @Override
    public void onConnected(Connection next) {
        if (ended != null) {
            return;
        }

        detach();
        link.unroute(sub);
        sub = link.route(this);
        connection = next;

        long own = sub;
        Outbound request = register(next);
        if (ended != null) {
            return;
        }

        Consumer<Object> onResponse = response -> {
            if (own == sub && connection == next) {
                accept(response);
            }
        };
        next.ask(request, Object.class, onResponse, failure -> {
            if (own == sub && connection == next) {
                onRefused(failure.error());
            }
        });
    }

    private void accept(Object response) {
        accepted = true;
        failures = 0;

        Call<@Nullable Void> call = opening;
        opening = null;
        if (call != null) {
            call.succeed(null);
        }
        onAccepted(response);
    }

    @Override
    public void onLost() {
        detach();
    }

    void detach() {
        connection = null;
        accepted = false;
    }

    void onFrame(Connection from, Frames.Addressed message) {
        if (from != connection) {
            return;
        }

        if (message instanceof Frames.Corrupt corrupt) {
            end(corrupt.error());
        } else if (message instanceof Frames.Event event && event.type() == Frames.Event.SUB_CLOSED) {
            onRefused(event.error());
        } else {
            onMessage(message);
        }
    }

    void onRefused(WaxwingException error) {
        if (error.isTransient() || error.isUnknown()) {
            registerLater(error);
        } else {
            end(error);
        }
    }

    final void registerLater(WaxwingException reason) {
        unsubscribe();
        detach();

        if (opening != null) {
            opening.setLastFailure(reason);
        }
        if (failures == WARN_AFTER_FAILURES) {
            link.warn(operation + ": still trying: " + reason.getMessage());
        }

        long own = sub;
        link.after(Backoff.nanos(failures, BACKOFF_MILLIS_MAX), () -> {
            Connection present = link.connection();
            if (own == sub && present != null) {
                onConnected(present);
            }
        });
        failures++;
    }

    void unsubscribe() {
        if (connection != null) {
            connection.ask(Outbound.of(Kind.UNSUBSCRIBE, sub), () -> {});
        }
    }

    @Override
    public void end(WaxwingException reason) {
        if (ended != null) {
            return;
        }

        ended = reason;
        unsubscribe();
        detach();
        link.unroute(sub);
        link.release(this);

        if (opening != null) {
            opening.end(reason);
        } else if (reason.code() != ErrorCode.CLOSED) {
            link.warn(operation + " has ended: " + reason.getMessage());
        }

        if (reason.code() == ErrorCode.CLOSED) {
            done.succeed(null);
        } else {
            done.fail(reason.during(operation));
        }
        finished.countDown();
    }

    /** Needs no lock. The copy keeps a caller from completing the original. */
    public final CompletableFuture<Void> done() {
        return done.copy();
    }

    /** Needs no lock. */
    public final boolean isDone() {
        return finished.getCount() == 0;
    }

    /** Takes the lock. */
    public final CompletableFuture<Void> stop() {
        link.locked(this::beginStop);
        return done();
    }

    /** Takes the lock. After an interrupt, the stop goes on in the background. */
    public final void close() {
        link.locked(this::beginStop);
        try {
            awaitEnd();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** The caller must not hold the lock. */
    final void awaitEnd() throws InterruptedException {
        finished.await();
    }
}
