package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Threads;
import java.net.InetAddress;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/**
 * Tries each address of the configured servers, and then of the learned ones, until one accepts the client. Attempts
 * overlap, because a frozen node or a firewall leaves an address silent. See MEMBERS in docs/reference/frames.md.
 */
final class Round {
    private static final long STAGGER_NANOS = TimeUnit.MILLISECONDS.toNanos(250);

    /** After a failover, the configured names lead to the new cluster, while learned ones still lead to the old. */
    private static final long HEAD_START_NANOS = TimeUnit.SECONDS.toNanos(1);

    /** Bounds an attempt at a server that keeps sending without ever accepting the client. */
    private static final long ATTEMPT_NANOS_MAX = TimeUnit.SECONDS.toNanos(15);

    private static final long IDLE_NANOS = TimeUnit.SECONDS.toNanos(1);

    /** Only a person can fix these, so calls do not wait for their timeout. */
    private static final Set<ErrorCode> FINAL =
            Set.of(ErrorCode.DENIED, ErrorCode.IDENTITY, ErrorCode.OPTIONS, ErrorCode.REVOKED, ErrorCode.UNSUPPORTED);

    interface Attempt {
        /** Connects, and gets each socket that it needs from {@code sockets}. */
        Dialer.Greeting dial(Supplier<TlsSocket> sockets, Server server, InetAddress address);
    }

    /** The address is null until the server's name is resolved. */
    private record Candidate(Server server, @Nullable InetAddress address, int failures, long dueAt) {}

    private final List<Server> configured;
    private final List<Server> learned;
    private final Attempt attempt;

    /** Attempts report through these tasks, so that one thread owns the state. */
    private final BlockingQueue<Runnable> events = new LinkedBlockingQueue<>();

    /** Each open socket, with its deadline. */
    private final Map<TlsSocket, Long> sockets = new ConcurrentHashMap<>();

    private volatile boolean ended;

    // Owned by the thread in run.
    private final Deque<Candidate> waiting = new ArrayDeque<>();
    private final List<Candidate> retries = new ArrayList<>();
    private final Map<Server, WaxwingException> errors = new HashMap<>();
    private int firstAttempts;
    private long lastStart;
    private boolean startedLearned;
    private Dialer.@Nullable Greeting winner;

    Round(List<Server> configured, List<Server> learned, Attempt attempt) {
        this.configured = configured;
        this.learned = learned;
        this.attempt = attempt;
        configured.forEach(server -> waiting.add(new Candidate(server, null, 0, 0)));
        learned.forEach(server -> waiting.add(new Candidate(server, null, 0, 0)));
    }

    /** Returns null when each address has failed once, or after {@link #cancel}. */
    Dialer.@Nullable Greeting run() throws InterruptedException {
        try {
            while (winner == null && !ended) {
                long now = System.nanoTime();
                long pause = Math.min(startFirstAttempts(now), startRetries(now));
                if (waiting.isEmpty() && firstAttempts == 0) {
                    break;
                }

                sockets.forEach((socket, deadline) -> {
                    if (now - deadline > 0) {
                        socket.close();
                    }
                });
                Runnable event = events.poll(pause, TimeUnit.NANOSECONDS);
                if (event != null) {
                    event.run();
                }
            }
            return winner;
        } finally {
            ended = true;
            if (winner != null) {
                sockets.remove(winner.socket());
            }
            sockets.keySet().forEach(TlsSocket::close);
        }
    }

    /** Any thread may call it. */
    void cancel() {
        events.add(() -> ended = true);
    }

    boolean sawRefusedCertificate() {
        return errors.values().stream().anyMatch(e -> e.code() == ErrorCode.TLS || e.code() == ErrorCode.EXPIRED);
    }

    /** Returns why the round has failed. Unless the code is CONNECTION, another round cannot help. */
    WaxwingException problem(boolean tlsIsFinal) {
        for (Server server : configured) {
            if (hasRefused(server)) {
                return errors.get(server);
            }
        }

        // One learned address proves nothing, because it may belong to another cluster by now.
        if (!learned.isEmpty() && learned.stream().allMatch(this::hasRefused)) {
            return errors.get(learned.get(0));
        }
        if (tlsIsFinal && configured.stream().map(errors::get).allMatch(e -> e != null && e.code() == ErrorCode.TLS)) {
            return errors.get(configured.get(0));
        }

        // The order of the servers changes. Sorting lets the caller recognize a problem that it has reported.
        return new WaxwingException(
                ErrorCode.CONNECTION,
                errors.values().stream()
                        .map(WaxwingException::getMessage)
                        .sorted()
                        .collect(Collectors.joining("; ")));
    }

    private boolean hasRefused(Server server) {
        WaxwingException error = errors.get(server);
        return error != null && FINAL.contains(error.code());
    }

    /** If a configured server has refused the client, a learned one that accepts it may belong to the old site. */
    private boolean wants(Server server) {
        return configured.contains(server) || configured.stream().noneMatch(this::hasRefused);
    }

    /** Starts the attempts that are due, and returns the time until the next. */
    private long startFirstAttempts(long now) {
        waiting.removeIf(candidate -> !wants(candidate.server()));
        while (!waiting.isEmpty()) {
            boolean isLearned = !configured.contains(waiting.element().server());
            long pause = lastStart + (isLearned && !startedLearned ? HEAD_START_NANOS : STAGGER_NANOS) - now;
            if (firstAttempts > 0 && pause > 0) {
                return pause;
            }

            lastStart = now;
            startedLearned |= isLearned;
            firstAttempts++;
            start(waiting.remove());
        }
        return IDLE_NANOS;
    }

    /** Failed addresses are tried again meanwhile, so that silent ones do not delay the return to them. */
    private long startRetries(long now) {
        long pause = IDLE_NANOS;
        for (Iterator<Candidate> all = retries.iterator(); all.hasNext(); ) {
            Candidate retry = all.next();
            if (retry.dueAt() - now > 0) {
                pause = Math.min(pause, retry.dueAt() - now);
            } else {
                all.remove();
                start(retry);
            }
        }
        return pause;
    }

    private void start(Candidate candidate) {
        Threads.start("waxwing-dial", () -> {
            List<TlsSocket> own = new ArrayList<>();
            InetAddress address = candidate.address();
            try {
                if (address == null) {
                    List<InetAddress> addresses = TlsSocket.resolve(candidate.server());
                    address = addresses.get(0);
                    events.add(() -> onResolved(candidate.server(), addresses.subList(1, addresses.size())));
                }

                Dialer.Greeting greeting = attempt.dial(() -> openSocket(own), candidate.server(), address);
                events.add(() -> onGreeted(candidate, greeting));
            } catch (RuntimeException e) {
                own.forEach(sockets::remove);
                Candidate failed = new Candidate(candidate.server(), address, candidate.failures(), 0);
                WaxwingException error = e instanceof WaxwingException ours
                        ? ours
                        : new WaxwingException(ErrorCode.CONNECTION, e.toString(), e);
                events.add(() -> onFailed(failed, error));
            }
        });
    }

    private TlsSocket openSocket(List<TlsSocket> own) {
        TlsSocket socket = new TlsSocket();
        own.add(socket);
        sockets.put(socket, System.nanoTime() + ATTEMPT_NANOS_MAX);
        if (ended) {
            socket.close();
        }
        return socket;
    }

    private void onResolved(Server server, List<InetAddress> further) {
        further.forEach(address -> waiting.addFirst(new Candidate(server, address, 0, 0)));
    }

    private void onGreeted(Candidate candidate, Dialer.Greeting greeting) {
        if (candidate.failures() == 0) {
            firstAttempts--;
        }
        if (wants(candidate.server())) {
            winner = greeting;
        }
    }

    private void onFailed(Candidate candidate, WaxwingException error) {
        if (candidate.failures() == 0) {
            firstAttempts--;
        }

        // A refusal says more than an unreachable address.
        Server server = candidate.server();
        WaxwingException known = errors.get(server);
        if (known == null || known.code() == ErrorCode.CONNECTION || FINAL.contains(error.code())) {
            errors.put(server, error.during("connect to " + server));
        }

        int failures = candidate.failures() + 1;
        if (!hasRefused(server) && wants(server)) {
            retries.add(new Candidate(
                    server, candidate.address(), failures, System.nanoTime() + Backoff.nanos(failures, 1000)));
        }
    }
}
