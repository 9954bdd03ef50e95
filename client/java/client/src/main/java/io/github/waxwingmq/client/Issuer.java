package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.waxwingmq.client.internal.BrokerVerifier;
import io.github.waxwingmq.client.internal.TlsContexts;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.security.GeneralSecurityException;
import java.security.cert.X509Certificate;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** Sends CERT_REQUEST to one server at a time, until one issues or refuses. One thread at a time may send. */
final class Issuer {
    private static final String ENROLL = "waxwing-enroll/1";
    private static final String RENEW = "waxwing-renew/1";
    private static final byte[] NONE = new byte[0];
    private static final byte[] NO_SECRET = new byte[EnrollmentToken.SECRET_BYTES];

    /** A broker waits as long for the handshake and the request. */
    private static final int STEP_MILLIS = 5000;

    /** Another node would refuse in the same way. */
    private static final Set<ErrorCode> DEFINITE =
            Set.of(ErrorCode.DENIED, ErrorCode.REVOKED, ErrorCode.IDENTITY, ErrorCode.INVALID);

    private final Settings settings;
    private final Servers servers;
    private volatile @Nullable TlsSocket current;
    private volatile boolean closed;

    private interface ContextFactory {
        SSLContext create(String serverName) throws GeneralSecurityException;
    }

    /** A server, and the cluster that it must prove to be in if another node has named it. */
    private record Candidate(Server server, @Nullable String referredIn) {}

    Issuer(Settings settings, Servers servers) {
        this.settings = settings;
        this.servers = servers;
    }

    /** The secret reaches only a configured server that is verified under the token's root. */
    Frames.Issued enroll(EnrollmentToken token, byte[] signingRequest, Consumer<X509Certificate> onRoot) {
        ContextFactory contexts = name -> TlsContexts.anonymous(presented -> {
            X509Certificate root = token.findRoot(presented);
            onRoot.accept(root);
            return BrokerVerifier.verify(presented, List.of(root), name, settings.trustDomain());
        });
        return send("enroll", ENROLL, contexts, Outbound.of(Kind.CERT_REQUEST, token.secret(), signingRequest, NONE));
    }

    Frames.Issued exchange(String jwt, byte[] signingRequest, List<X509Certificate> roots) {
        ContextFactory contexts = name -> TlsContexts.anonymous(
                presented -> BrokerVerifier.verify(presented, roots, name, settings.trustDomain()));
        Outbound request = Outbound.of(Kind.CERT_REQUEST, NO_SECRET, signingRequest, NONE, jwt.getBytes(UTF_8));
        return send("exchange the OIDC token", ENROLL, contexts, request);
    }

    /** With an empty signing request, this is a check. */
    Frames.Issued renew(Credentials present, byte[] signingRequest) {
        Outbound request = Outbound.of(Kind.CERT_REQUEST, NO_SECRET, signingRequest, present.rootKeyHashes());
        return send(
                signingRequest.length == 0 ? "check for a new CA" : "renew the certificate",
                RENEW,
                present::renewalContext,
                request);
    }

    void close() {
        closed = true;
        TlsSocket socket = current;
        if (socket != null) {
            socket.close();
        }
    }

    private Frames.Issued send(String operation, String protocol, ContextFactory contexts, Outbound request) {
        Deque<Candidate> candidates = new ArrayDeque<>();
        servers.configured(false).forEach(server -> candidates.add(new Candidate(server, null)));
        servers.learned().forEach(server -> candidates.add(new Candidate(server, null)));

        Set<Server> tried = new HashSet<>();
        List<WaxwingException> errors = new ArrayList<>();
        for (Candidate next = candidates.poll(); next != null; next = candidates.poll()) {
            if (!tried.add(next.server())) {
                continue;
            }

            for (InetAddress address : addressesOf(next.server(), errors)) {
                try {
                    return ask(next, address, protocol, contexts, request, candidates);
                } catch (WaxwingException e) {
                    if (DEFINITE.contains(e.code()) || closed) {
                        throw e.during(operation + " at " + next.server());
                    }
                    errors.add(e.during(next.server().toString()));
                }
            }
        }

        // While a server that may issue is unavailable, the others' refusals are not the last word.
        WaxwingException chosen = errors.stream()
                .filter(WaxwingException::isTransient)
                .findFirst()
                .orElse(errors.get(0));
        String all = errors.stream().map(WaxwingException::getMessage).sorted().collect(Collectors.joining("; "));
        throw new WaxwingException(chosen.code(), operation + ": " + all, chosen.getCause());
    }

    private static List<InetAddress> addressesOf(Server server, List<WaxwingException> errors) {
        try {
            return TlsSocket.resolve(server);
        } catch (WaxwingException e) {
            errors.add(e);
            return List.of();
        }
    }

    private Frames.Issued ask(
            Candidate candidate,
            InetAddress address,
            String protocol,
            ContextFactory contexts,
            Outbound request,
            Deque<Candidate> candidates) {
        Server server = candidate.server();
        String serverName = settings.serverNameOf(server);
        try (TlsSocket socket = new TlsSocket()) {
            current = socket;
            if (closed) {
                throw WaxwingException.closed();
            }

            socket.connect(
                    new InetSocketAddress(address, server.port()),
                    contexts.create(serverName),
                    serverName,
                    protocol,
                    STEP_MILLIS);
            socket.send(request, 0);
            Object response = socket.read().message();

            if (response instanceof Frames.Issued issued) {
                boolean belongs = candidate.referredIn() == null
                        ? servers.allows(server, issued.cluster())
                        : candidate.referredIn().equals(issued.cluster());
                if (!belongs) {
                    throw new WaxwingException(ErrorCode.WRONG_CLUSTER, "this address now belongs to another cluster");
                }
                return issued;
            }
            if (!(response instanceof Frames.Refused refused)) {
                throw new WaxwingException(ErrorCode.MALFORMED, "the broker sent an unexpected frame");
            }

            // A node without the issuing key names the voters. Their own referrals are not followed.
            boolean mayRefer = settings.discovery() && protocol.equals(RENEW) && candidate.referredIn() == null;
            if (mayRefer
                    && refused.error().code() == ErrorCode.NOT_FOUND
                    && socket.read().message() instanceof Frames.Members voters
                    && servers.allows(server, voters.cluster())) {
                Server.parseAll(voters.addresses())
                        .forEach(voter -> candidates.add(new Candidate(voter, voters.cluster())));
            }
            throw refused.error();
        } catch (IOException | GeneralSecurityException e) {
            if (TlsSocket.isWrongProtocol(e)) {
                throw new WaxwingException(
                        ErrorCode.UNSUPPORTED,
                        "this node does not issue certificates; name one with the setting issuer.file",
                        e);
            }
            throw TlsSocket.explain(e);
        }
    }
}
