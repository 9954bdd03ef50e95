package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Compressor;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.List;

/** Opens a connection to one address, up to the point where the client may use it. Any thread may call it. */
final class Dialer {
    /** The IDs of the connection's own requests begin above those used here. */
    static final long LAST_REQUEST_ID = 2;

    private static final String PROTOCOL = "waxwing/1";
    private static final int PROTOCOL_VERSION = 1;
    private static final int STEP_MILLIS = 5000;

    private final Settings settings;
    private final Servers servers;
    private final Outbound hello;

    /** A connection that a broker has accepted. {@code members} is a list that has arrived meanwhile. */
    record Greeting(
            Server server,
            TlsSocket socket,
            Credentials credentials,
            Frames.Welcome welcome,
            List<Frames.Members> members) {}

    Dialer(Settings settings, Servers servers, String clientName, boolean worker) {
        this.settings = settings;
        this.servers = servers;

        List<String> features = new ArrayList<>(List.of("plain", "progress"));
        if (Compressor.isAvailable()) {
            features.addAll(List.of("zstd", "zstd_runs"));
        }
        if (settings.discovery()) {
            features.add("members");
        }
        if (worker) {
            features.add("worker");
        }
        this.hello = Outbound.of(Kind.HELLO, List.of(PROTOCOL_VERSION), clientName, features);
    }

    /** Connects the socket, or closes it and throws a WaxwingException. */
    Greeting dial(TlsSocket socket, Server server, InetAddress address, Credentials credentials) {
        try {
            String serverName = settings.serverNameOf(server);
            socket.connect(
                    new InetSocketAddress(address, server.port()),
                    credentials.sessionContext(serverName),
                    serverName,
                    PROTOCOL,
                    STEP_MILLIS);

            List<Frames.Members> members = new ArrayList<>();
            Frames.Welcome welcome = greet(socket, members);
            check(server, welcome);
            presentFence(socket, welcome.info().cluster(), members);

            socket.clearTimeout();
            return new Greeting(server, socket, credentials, welcome, members);
        } catch (IOException | GeneralSecurityException e) {
            socket.close();
            throw TlsSocket.explain(e);
        } catch (RuntimeException e) {
            socket.close();
            throw e;
        }
    }

    private Frames.Welcome greet(TlsSocket socket, List<Frames.Members> members) throws IOException {
        Object response = ask(socket, hello, 1, members);
        if (response instanceof Frames.Welcome welcome) {
            return welcome;
        }
        throw response instanceof Frames.Failure failure
                ? failure.error()
                : new WaxwingException(ErrorCode.MALFORMED, "the broker sent no WELCOME");
    }

    private void check(Server server, Frames.Welcome welcome) {
        String cluster = welcome.info().cluster();
        if (!servers.allows(server, cluster)) {
            throw new WaxwingException(
                    ErrorCode.WRONG_CLUSTER, "this learned address now belongs to cluster " + cluster);
        }
        if (!welcome.features().contains("plain")) {
            throw new WaxwingException(ErrorCode.UNSUPPORTED, "the broker is too old for this library; upgrade it");
        }

        welcome.fences().forEach(servers::keep);
        if (!welcome.replacedBy().isEmpty()) {
            throw fenced(welcome.replacedBy());
        }
    }

    /** Tells a cluster that it was replaced. The client may use it only if it refuses the statement. */
    private void presentFence(TlsSocket socket, String cluster, List<Frames.Members> members) throws IOException {
        Frames.Fence fence = servers.fenceFor(cluster);
        if (fence == null) {
            return;
        }

        Object response = ask(socket, fence.statement(), LAST_REQUEST_ID, members);
        if (!(response instanceof Frames.Failure failure)) {
            throw fenced(fence.successor());
        }

        ErrorCode code = failure.error().code();
        if (code != ErrorCode.INVALID && code != ErrorCode.CONFLICT) {
            throw new WaxwingException(
                    ErrorCode.NO_QUORUM,
                    "the cluster cannot decide whether it is fenced: "
                            + failure.error().getMessage());
        }
    }

    private static WaxwingException fenced(String successor) {
        return new WaxwingException(
                ErrorCode.NO_QUORUM, "this cluster is fenced; connect to cluster " + successor + ", which replaces it");
    }

    private Object ask(TlsSocket socket, Outbound request, long id, List<Frames.Members> members) throws IOException {
        socket.send(request, id);
        while (true) {
            Frames.Frame frame = socket.read();
            if (frame.message() instanceof Frames.Refused refused) {
                throw refused.error();
            } else if (frame.message() instanceof Frames.Members list) {
                members.clear();
                members.add(list);
            } else if (frame.message() instanceof Frames.Fence fence) {
                servers.keep(fence);
            } else if (frame.id() == id && !(frame.message() instanceof Frames.Ping)) {
                return frame.message();
            }
        }
    }
}
