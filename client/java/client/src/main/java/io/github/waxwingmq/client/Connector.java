package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Threads;
import java.net.InetAddress;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The thread that connects a link, reconnects it, and moves it to a new connection when its certificate changes. */
final class Connector {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    private static final long RELOAD_NANOS = TimeUnit.SECONDS.toNanos(2);
    private static final long REMIND_NANOS = TimeUnit.MINUTES.toNanos(5);
    private static final long BACKOFF_MILLIS_MAX = 2000;

    /** After these refusals of a new certificate, the previous one may still work. */
    private static final Set<ErrorCode> FALLBACK = Set.of(ErrorCode.EXPIRED, ErrorCode.IDENTITY, ErrorCode.TLS);

    private final Link link;
    private final Servers servers;
    private final Dialer dialer;
    private final CredentialSource source;
    private final @Nullable Renewer renewer;
    private final List<Thread> threads = new CopyOnWriteArrayList<>();
    private volatile @Nullable Round round;
    private volatile boolean closed;

    // Owned by the connector's thread.
    private @Nullable Credentials newest;
    private @Nullable Credentials lastAccepted;
    private @Nullable String lastProblem;
    private @Nullable Long outageLoggedAt;
    private boolean loggedRefusal;
    private int failures;

    Connector(Link link, Settings settings, Servers servers, Dialer dialer) {
        this.link = link;
        this.servers = servers;
        this.dialer = dialer;

        Issuer issuer = new Issuer(settings, servers);
        if (settings.tokenFile() != null) {
            TokenExchange exchange = new TokenExchange(settings, issuer);
            this.source = exchange;
            this.renewer = new Renewer(exchange, issuer);
        } else {
            FileCredentials files = new FileCredentials(settings);
            boolean writesFiles = settings.renew() || settings.enrollmentToken() != null;
            this.source = files;
            this.renewer = writesFiles ? new Renewer(new FileRenewal(settings, files, issuer), issuer) : null;
        }
    }

    void start() {
        threads.add(Threads.start("waxwing-connect", this::run));
    }

    /** Ends the threads after the link has closed. It waits, so that no file is written afterwards. */
    void close() throws InterruptedException {
        closed = true;
        Round current = round;
        if (current != null) {
            current.cancel();
        }
        if (renewer != null) {
            renewer.close();
        }

        // Only a DNS lookup or a hanging disk can take this long.
        for (Thread thread : threads) {
            thread.join(5000);
        }
    }

    private void run() {
        try {
            while (link.awaitDemand(RELOAD_NANOS)) {
                Connection current = link.connectionOrNull();
                if (current != null) {
                    // The backoff is reset here and not on connecting, so it keeps growing if connections end at once.
                    failures = 0;
                    followCertificate(current);
                } else if (failures == 0 || link.pause(Backoff.nanos(failures - 1, BACKOFF_MILLIS_MAX))) {
                    failures++;
                    connect();
                }
            }
        } catch (InterruptedException e) {
            link.close(WaxwingException.interrupted(e));
        }
    }

    private void connect() throws InterruptedException {
        boolean first = lastAccepted == null;
        try {
            if (renewer != null) {
                renewer.prepare(first);
            }
        } catch (WaxwingException e) {
            // Once the client has worked, its last certificate gets a try, and the broker's response decides.
            if (first) {
                onFailed(e, !e.isTransient(), false);
                return;
            }
            warnOnce(e.getMessage());
        }

        Credentials credentials;
        try {
            credentials = reload();
        } catch (WaxwingException e) {
            onFailed(e, true, false);
            return;
        }

        Round attempt = runRound(credentials, true);
        if (attempt != null) {
            // A TLS error is final only before the first connection. Later, a renewal may repair it.
            WaxwingException problem = attempt.problem(first);
            onFailed(problem, problem.code() != ErrorCode.CONNECTION, attempt.sawRefusedCertificate());
        }
    }

    /** Producer IDs and leases belong to an identity, so a certificate for another one waits for the next reconnect. */
    private void followCertificate(Connection current) throws InterruptedException {
        Credentials credentials = reload();
        if (credentials.isSameAs(current.credentials) || !credentials.hasIdentityOf(current.credentials.leaf())) {
            return;
        }

        Round attempt = runRound(credentials, false);
        if (attempt != null) {
            warnOnce("the previous certificate stays in use: "
                    + attempt.problem(false).getMessage());
        }
    }

    /** Loads the credentials. If their files have become invalid, the last good ones stay in use. */
    private Credentials reload() {
        try {
            newest = source.load();
        } catch (WaxwingException e) {
            if (newest == null) {
                throw e;
            }
            warnOnce("the previous certificate stays in use: " + e.getMessage());
        }
        return newest;
    }

    /** Returns the round if it has failed, and null if the link has a new connection. */
    private @Nullable Round runRound(Credentials credentials, boolean lost) throws InterruptedException {
        Credentials previous = lost ? lastAccepted : null;
        Round attempt = new Round(
                servers.configured(lost),
                servers.learned(),
                (sockets, server, address) -> dial(sockets, server, address, credentials, previous));
        round = attempt;
        if (closed) {
            attempt.cancel();
        }

        Dialer.Greeting greeting = attempt.run();
        if (greeting == null) {
            return attempt;
        }

        link.adopt(greeting);
        if (lastAccepted == null && renewer != null) {
            threads.add(Threads.start("waxwing-renew", renewer::run));
        }
        lastAccepted = greeting.credentials();

        if (outageLoggedAt != null) {
            LOG.info("connected again, to {}", greeting.server());
        }
        outageLoggedAt = null;
        loggedRefusal = false;
        lastProblem = null;
        return null;
    }

    private Dialer.Greeting dial(
            Supplier<TlsSocket> sockets,
            Server server,
            InetAddress address,
            Credentials credentials,
            @Nullable Credentials previous) {
        try {
            return dialer.dial(sockets.get(), server, address, credentials);
        } catch (WaxwingException refusal) {
            if (previous == null
                    || previous.chainPem.equals(credentials.chainPem)
                    || !FALLBACK.contains(refusal.code())) {
                throw refusal;
            }

            // Falling back must not bring back a root that was removed.
            try {
                return dialer.dial(sockets.get(), server, address, previous.withRoots(credentials.rootsPem));
            } catch (WaxwingException e) {
                refusal.addSuppressed(e);
                throw refusal;
            }
        }
    }

    /** An outage gets one warning and rare reminders. A refused certificate needs a person, so it gets its own. */
    private void onFailed(WaxwingException problem, boolean isFinal, boolean isRefusal) {
        link.onConnectFailed(problem, isFinal);

        long now = System.nanoTime();
        boolean isNews = outageLoggedAt == null || now - outageLoggedAt > REMIND_NANOS || (isRefusal && !loggedRefusal);
        if (isNews && !isFinal && !closed) {
            LOG.warn("cannot connect: {}", problem.getMessage());
            outageLoggedAt = now;
            loggedRefusal |= isRefusal;
        }
    }

    private void warnOnce(@Nullable String problem) {
        if (!closed && !Objects.equals(problem, lastProblem)) {
            LOG.warn(problem);
        }
        lastProblem = problem;
    }
}
