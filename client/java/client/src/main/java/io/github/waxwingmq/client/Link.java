package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Threads;
import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Keeps one connection to any of the servers, and tells its users when that changes.
 *
 * <p>Its lock guards the state of the whole client: connections, calls, the producer and all registrations. No I/O and
 * no code of the application runs under it. Methods need the lock unless they say that they take it.
 */
final class Link {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    static final long TICK_MILLIS = 250;

    /** The broker repeats the event about once a second while it throttles. */
    private static final long THROTTLE_NANOS = TimeUnit.SECONDS.toNanos(3);

    /** Work that needs a connection. */
    interface User {
        /** Called for each new connection, also while an older one is still open. */
        void onConnected(Connection connection);

        default void onLost() {}

        default void onTick(long now) {}

        /** The link was closed, or brokers refuse the client. The user must release itself. */
        void end(WaxwingException reason);
    }

    /** A scheduled action. After a cancellation it may still run, if it already waits for the lock. */
    interface Timer {
        void cancel();
    }

    final LinkLock lock = new LinkLock();
    final Callbacks callbacks = new Callbacks();
    final Duration timeout;

    private final Servers servers;
    private final Connector connector;
    private final ScheduledThreadPoolExecutor timer =
            new ScheduledThreadPoolExecutor(1, Threads.daemons("waxwing-timer"));
    private final LinkLock.Signal changed = lock.newSignal();

    // Guarded by lock.
    private final Set<User> users = new LinkedHashSet<>();
    private final Map<Long, Registration> routes = new HashMap<>();
    private final Set<Connection> open = new LinkedHashSet<>();
    private @Nullable Connection connection;
    private @Nullable WaxwingException problem;
    private @Nullable WaxwingException closed;
    private ConnectionState state = ConnectionState.IDLE;
    private boolean wasConnected;
    private long throttledUntil = System.nanoTime();
    private long lastRoute;

    Link(Settings settings, ClientBuilder options) {
        this.timeout = options.timeout;
        this.servers = new Servers(settings.servers());
        this.connector =
                new Connector(this, settings, servers, new Dialer(settings, servers, options.name, options.worker));

        timer.setRemoveOnCancelPolicy(true);
        timer.setRejectedExecutionHandler(new ThreadPoolExecutor.DiscardPolicy());
    }

    /** Takes the lock. */
    void locked(Runnable action) {
        lock.lock();
        try {
            action.run();
        } finally {
            lock.unlock();
        }
    }

    /** Takes the lock. */
    <T extends @Nullable Object> T lockedGet(Supplier<T> action) {
        lock.lock();
        try {
            return action.get();
        } finally {
            lock.unlock();
        }
    }

    /** Runs an action under the lock after a delay. */
    Timer after(long nanos, Runnable action) {
        Future<?> scheduled = timer.schedule(() -> runTimed(action), nanos, TimeUnit.NANOSECONDS);
        return () -> scheduled.cancel(false);
    }

    Timer every(long nanos, Runnable action) {
        Future<?> scheduled = timer.scheduleWithFixedDelay(() -> runTimed(action), nanos, nanos, TimeUnit.NANOSECONDS);
        return () -> scheduled.cancel(false);
    }

    /** The executor would hide an exception, and silently end a periodic action. */
    private void runTimed(Runnable action) {
        try {
            locked(action);
        } catch (RuntimeException e) {
            LOG.error("a timer of the client has failed; please report this bug", e);
        }
    }

    /** Logs on another thread, because an appender may block. */
    void warn(String message) {
        callbacks.execute(() -> LOG.warn(message));
    }

    @Nullable
    Connection connection() {
        return connection;
    }

    /** Returns why there is no connection, if that is known. */
    @Nullable
    WaxwingException problem() {
        return problem;
    }

    ConnectionState state() {
        return state;
    }

    boolean isThrottled(long now) {
        return throttledUntil - now > 0;
    }

    void checkOpen() {
        if (closed != null) {
            throw closed;
        }
    }

    /** Adds a user, and connects if necessary. It throws if the link is closed. */
    void hold(User user) {
        checkOpen();
        users.add(user);

        if (state == ConnectionState.IDLE) {
            state = ConnectionState.CONNECTING;
            every(TimeUnit.MILLISECONDS.toNanos(TICK_MILLIS), this::tick);
            connector.start();
        } else if (state == ConnectionState.REFUSED) {
            changed.signalAll();
        }
    }

    void release(User user) {
        users.remove(user);
    }

    List<Registration> registrations() {
        return routes.values().stream().distinct().toList();
    }

    /** Returns a new {@code sub} whose frames go to a registration. */
    long route(Registration registration) {
        lastRoute++;
        route(lastRoute, registration);
        return lastRoute;
    }

    void route(long sub, Registration registration) {
        routes.put(sub, registration);
    }

    void unroute(long sub) {
        routes.remove(sub);
    }

    /** Handles a frame that is not a response. */
    void onFrame(Connection from, Object message) {
        if (message instanceof Frames.Event event && event.type() == Frames.Event.THROTTLED) {
            throttledUntil = System.nanoTime() + THROTTLE_NANOS;
        } else if (message instanceof Frames.Addressed addressed) {
            Registration registration = routes.get(addressed.sub());
            if (registration != null) {
                registration.onFrame(from, addressed);
            }
        } else if (message instanceof Frames.Members members && from == connection) {
            servers.learn(members);
        } else if (message instanceof Frames.Fence fence) {
            servers.keep(fence);
        }
    }

    void onClosed(Connection ended, WaxwingException reason) {
        open.remove(ended);
        if (ended != connection) {
            return;
        }

        connection = null;
        if (closed != null) {
            return;
        }

        state = ConnectionState.RECONNECTING;
        problem = reason.during("lost the connection to " + ended.server);
        warn(String.valueOf(problem.getMessage()));
        List.copyOf(users).forEach(User::onLost);
        changed.signalAll();
    }

    private void tick() {
        boolean holdsRecords = routes.values().stream().anyMatch(Registration::holdsRecords);
        for (Connection each : List.copyOf(open)) {
            if (each != connection && each.isIdle()) {
                each.close(new WaxwingException(ErrorCode.CLOSED, "the connection was replaced"));
            } else {
                each.tick(!routes.isEmpty(), holdsRecords);
            }
        }

        long now = System.nanoTime();
        List.copyOf(users).forEach(user -> user.onTick(now));
        callbacks.bypassIfBlocked();
    }

    /**
     * Takes the lock, and waits until the link needs a connection, or has kept one for {@code nanos}. Returns false
     * once it is closed.
     */
    boolean awaitDemand(long nanos) throws InterruptedException {
        lock.lock();
        try {
            long left = nanos;
            while (closed == null && connection != null && left > 0) {
                left = changed.awaitNanos(left);
            }
            while (closed == null && state == ConnectionState.REFUSED && users.isEmpty()) {
                changed.await();
            }
            return closed == null;
        } finally {
            lock.unlock();
        }
    }

    /** Takes the lock, and waits. Returns false if the link is closed meanwhile. */
    boolean pause(long nanos) throws InterruptedException {
        lock.lock();
        try {
            long left = nanos;
            while (closed == null && left > 0) {
                left = changed.awaitNanos(left);
            }
            return closed == null;
        } finally {
            lock.unlock();
        }
    }

    /** Takes the lock. */
    @Nullable
    Connection connectionOrNull() {
        return lockedGet(() -> connection);
    }

    /** Takes the lock, and makes a connection the current one. A previous one stays open until it is idle. */
    void adopt(Dialer.Greeting greeting) {
        locked(() -> {
            if (closed != null) {
                greeting.socket().close();
                return;
            }

            Connection next = new Connection(this, greeting);
            servers.use(next.server, next.info.cluster());
            greeting.members().forEach(servers::learn);

            open.add(next);
            connection = next;
            state = ConnectionState.CONNECTED;
            wasConnected = true;
            problem = null;

            next.start();
            List.copyOf(users).forEach(user -> user.onConnected(next));
        });
    }

    /** Takes the lock. After a final problem, all present users fail. */
    void onConnectFailed(WaxwingException reason, boolean isFinal) {
        locked(() -> {
            if (closed != null) {
                return;
            }

            problem = reason;
            if (isFinal) {
                state = ConnectionState.REFUSED;
                List.copyOf(users).forEach(user -> user.end(reason));
            } else {
                state = wasConnected ? ConnectionState.RECONNECTING : ConnectionState.CONNECTING;
            }
        });
    }

    /** Takes the lock, fails all users, and closes all connections. */
    void close(WaxwingException reason) {
        locked(() -> {
            closed = reason;
            state = ConnectionState.CLOSED;
            List.copyOf(users).forEach(user -> user.end(reason));
            List.copyOf(open).forEach(each -> each.close(reason));
            changed.signalAll();
        });
    }

    /** Ends the threads after {@link #close}. The caller must not hold the lock. */
    void awaitThreads(Duration callbackTimeout) throws InterruptedException {
        try {
            connector.close();
            callbacks.awaitIdle(callbackTimeout);
        } finally {
            timer.shutdownNow();
            callbacks.shutdown();
        }
    }
}
