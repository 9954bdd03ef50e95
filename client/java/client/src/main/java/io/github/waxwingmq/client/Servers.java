package io.github.waxwingmq.client;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** The configured servers, and what the client has learned about its cluster. It is thread-safe. */
final class Servers {
    private static final int FENCES_MAX = 32;

    private final List<Server> configured;

    // Guarded by this.
    private final Map<String, Frames.Fence> fences = new LinkedHashMap<>();
    private List<Server> learned = List.of();
    private String cluster = "";
    private @Nullable Server lastUsed;

    Servers(List<Server> configured) {
        this.configured = configured;
    }

    /** Begins with the server in use, or after a lost connection with the next one. */
    synchronized List<Server> configured(boolean lost) {
        int used = lastUsed == null ? -1 : configured.indexOf(lastUsed);
        List<Server> order = new ArrayList<>(configured);
        Collections.rotate(order, lost ? -(used + 1) : -Math.max(used, 0));
        return order;
    }

    /** Returns the voters that are not configured, in random order, with the last one in use at the end. */
    synchronized List<Server> learned() {
        List<Server> order = new ArrayList<>(learned);
        Collections.shuffle(order);
        order.sort(Comparator.comparing(server -> server.equals(lastUsed)));
        return order;
    }

    /** Only a configured server may lead the client to another cluster. */
    synchronized boolean allows(Server server, String itsCluster) {
        return configured.contains(server) || itsCluster.equals(cluster);
    }

    synchronized void use(Server server, String itsCluster) {
        if (!itsCluster.equals(cluster)) {
            learned = List.of();
        }
        cluster = itsCluster;
        lastUsed = server;
    }

    synchronized void learn(Frames.Members members) {
        List<Server> voters = Server.parseAll(members.addresses());
        if (members.cluster().equals(cluster) && !voters.isEmpty()) {
            learned = voters.stream()
                    .filter(server -> !configured.contains(server))
                    .distinct()
                    .toList();
        }
    }

    /** Keeps a statement, to present it to the cluster that was replaced. */
    synchronized void keep(Frames.Fence fence) {
        fences.put(fence.replaced(), fence);
        if (fences.size() > FENCES_MAX) {
            fences.remove(fences.keySet().iterator().next());
        }
    }

    synchronized Frames.@Nullable Fence fenceFor(String itsCluster) {
        return fences.get(itsCluster);
    }
}
