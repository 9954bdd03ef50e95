package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Threads;
import java.io.IOException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * A connection that a broker has accepted, with one thread that reads and one that writes. Both do their I/O and their
 * encoding outside the link's lock. All methods and callbacks run under that lock.
 */
final class Connection {
    /** How long a broker may take to respond to a ping. The times are those of PROTOCOL.md. */
    private static final long PONG_MILLIS = 5000;

    private static final long BUSY_QUIET_MILLIS = 1000;
    private static final long RECEIVING_QUIET_MILLIS = 5000;
    private static final long IDLE_QUIET_MILLIS = 15_000;

    /** The slowest upload that is expected if the broker does not report its progress. */
    private static final long UPLOAD_BYTES_PER_MILLI = 256;

    private record Queued(long id, Outbound frame) {}

    private record Pending<T>(
            int recordBytes, Class<T> type, Consumer<T> onResponse, Consumer<Frames.Failure> onFailure) {
        void respond(Object message) {
            onResponse.accept(type.cast(message));
        }
    }

    final Server server;
    final Credentials credentials;
    final ConnectionInfo info;
    final Frames.Limits limits;
    final boolean acceptsZstd;

    private final Link link;
    private final TlsSocket socket;
    private final boolean reportsProgress;
    private final LinkLock.Signal writable;

    // Guarded by the link's lock.
    private final Map<Long, Pending<?>> pending = new LinkedHashMap<>();
    private final Set<Runnable> beforeWrite = new LinkedHashSet<>();
    private List<Queued> queue = new ArrayList<>();
    private long lastId = Dialer.LAST_REQUEST_ID;
    private long unansweredBytes;
    private long silentMillis;
    private long pingedAtMillis = -1;
    private int holds;
    private @Nullable WaxwingException ended;

    Connection(Link link, Dialer.Greeting greeting) {
        this.link = link;
        this.server = greeting.server();
        this.credentials = greeting.credentials();
        this.socket = greeting.socket();
        this.info = greeting.welcome().info();
        this.limits = greeting.welcome().limits();
        this.acceptsZstd = greeting.welcome().features().contains("zstd");
        this.reportsProgress = greeting.welcome().features().contains("progress");
        this.writable = link.lock.newSignal();
    }

    void start() {
        Threads.start("waxwing-read", () -> runUntilFailure(this::readLoop));
        Threads.start("waxwing-write", () -> runUntilFailure(this::writeLoop));
    }

    boolean isEnded() {
        return ended != null;
    }

    /** Returns whether closing the connection would lose nothing. */
    boolean isIdle() {
        return pending.isEmpty() && holds == 0;
    }

    /** Keeps a replaced connection open, for a response that must be sent over it. */
    void hold() {
        holds++;
    }

    void release() {
        holds--;
    }

    long unansweredBytes() {
        return unansweredBytes;
    }

    /** Sends a request. Exactly one of the callbacks is called. */
    <T> void ask(Outbound request, Class<T> type, Consumer<T> onResponse, Consumer<Frames.Failure> onFailure) {
        if (ended != null) {
            onFailure.accept(
                    Frames.Failure.of(new WaxwingException(ErrorCode.CONNECTION, String.valueOf(ended.getMessage()))));
            return;
        }

        lastId++;
        pending.put(lastId, new Pending<>(request.recordBytes(), type, onResponse, onFailure));
        unansweredBytes += request.recordBytes();
        enqueue(lastId, request);
    }

    /** Sends a request, and calls {@code then} after any response or failure. */
    void ask(Outbound request, Runnable then) {
        ask(request, Object.class, response -> then.run(), failure -> then.run());
    }

    /** Sends a frame that has no response. */
    void tell(Outbound frame) {
        enqueue(0, frame);
    }

    /** Runs a task once when the writer is next free. Work that arrives until then shares its frames. */
    void beforeNextWrite(Runnable task) {
        if (beforeWrite.add(task)) {
            writable.signalAll();
        }
    }

    private void enqueue(long id, Outbound frame) {
        if (ended == null) {
            queue.add(new Queued(id, frame));
            writable.signalAll();
        }
    }

    /** Pings a silent broker, and gives up on it. Silence is counted in ticks, so a frozen JVM blames no broker. */
    void tick(boolean waitsForRecords, boolean holdsRecords) {
        if (socket.takeHeard()) {
            silentMillis = 0;
            pingedAtMillis = -1;
            return;
        }
        silentMillis += Link.TICK_MILLIS;

        boolean busy = !pending.isEmpty() || holdsRecords;
        long quietMillis = busy ? BUSY_QUIET_MILLIS : waitsForRecords ? RECEIVING_QUIET_MILLIS : IDLE_QUIET_MILLIS;
        if (pingedAtMillis < 0 && silentMillis >= quietMillis) {
            pingedAtMillis = silentMillis;
            lastId++;
            enqueue(lastId, Outbound.of(Kind.PING, 0));
        }

        if (pingedAtMillis >= 0 && silentMillis - pingedAtMillis >= PONG_MILLIS + uploadMillis()) {
            close(new WaxwingException(ErrorCode.CONNECTION, "the broker does not respond"));
        }
    }

    /** Each response ends the silence, so only the largest request counts. */
    private long uploadMillis() {
        if (reportsProgress) {
            return 0;
        }
        return pending.values().stream().mapToLong(Pending::recordBytes).max().orElse(0) / UPLOAD_BYTES_PER_MILLI;
    }

    void close(WaxwingException reason) {
        if (ended != null) {
            return;
        }

        ended = reason;
        socket.close();
        writable.signalAll();
        link.onClosed(this, reason);

        // Open requests may have reached the broker.
        Frames.Failure lost = Frames.Failure.of(
                new UnknownOutcomeException(ErrorCode.CONNECTION, String.valueOf(reason.getMessage()), reason, true));
        List<Pending<?>> open = new ArrayList<>(pending.values());
        pending.clear();
        queue.clear();
        open.forEach(request -> request.onFailure().accept(lost));
    }

    private interface Loop {
        void run() throws IOException, InterruptedException;
    }

    /** Even an Error must close the connection. Otherwise its requests would wait for a thread that is gone. */
    private void runUntilFailure(Loop loop) {
        try {
            loop.run();
        } catch (WaxwingException e) {
            link.locked(() -> close(e));
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            String text = e instanceof IOException && e.getMessage() != null ? e.getMessage() : e.toString();
            link.locked(() -> close(new WaxwingException(ErrorCode.CONNECTION, text, e)));
        }
    }

    private void readLoop() throws IOException {
        while (true) {
            Frames.Frame frame = socket.read();
            link.lock.lock();
            try {
                if (ended != null) {
                    return;
                }
                onFrame(frame.id(), frame.message());
            } finally {
                link.lock.unlock();
            }
        }
    }

    private void onFrame(long id, Object message) {
        if (message instanceof Frames.Ping ping) {
            enqueue(id, Outbound.of(Kind.PONG, ping.payload()));
        } else if (message instanceof Frames.Refused refused) {
            close(refused.error());
        } else if (id == 0) {
            link.onFrame(this, message);
        } else {
            onResponse(id, message);
        }
    }

    private void onResponse(long id, Object message) {
        Pending<?> request = pending.get(id);
        if (request == null) {
            return;
        }
        if (!(message instanceof Frames.Failure) && !request.type().isInstance(message)) {
            throw new WaxwingException(ErrorCode.MALFORMED, "the broker responded with the wrong kind of frame");
        }

        pending.remove(id);
        unansweredBytes -= request.recordBytes();
        if (!(message instanceof Frames.Failure failure)) {
            request.respond(message);
            return;
        }
        request.onFailure().accept(failure);

        // This node cannot serve requests now, so the link tries the next.
        ErrorCode code = failure.error().code();
        if (code == ErrorCode.NO_QUORUM || code == ErrorCode.SHUTDOWN) {
            close(failure.error());
        }
    }

    private void writeLoop() throws IOException, InterruptedException {
        for (List<Queued> frames = takeQueue(); !frames.isEmpty(); frames = takeQueue()) {
            for (Queued queued : frames) {
                write(queued);
            }
            socket.flush();
        }
    }

    /** Waits for frames. The list is empty once the connection has ended. */
    private List<Queued> takeQueue() throws InterruptedException {
        link.lock.lock();
        try {
            while (ended == null) {
                if (!beforeWrite.isEmpty()) {
                    Runnable[] tasks = beforeWrite.toArray(new Runnable[0]);
                    beforeWrite.clear();
                    for (Runnable task : tasks) {
                        task.run();
                    }
                }

                if (!queue.isEmpty()) {
                    List<Queued> frames = queue;
                    queue = new ArrayList<>();
                    return frames;
                }
                if (beforeWrite.isEmpty() && ended == null) {
                    writable.await();
                }
            }
            return List.of();
        } finally {
            link.lock.unlock();
        }
    }

    /** The broker would close the connection after an oversized frame, so only its own request fails here. */
    private void write(Queued queued) throws IOException {
        byte[] bytes = queued.frame().encode(queued.id());
        if (bytes.length - Integer.BYTES <= limits.frameBytes()) {
            socket.write(bytes);
            return;
        }

        String text = "the request has " + bytes.length + " bytes; the broker takes at most " + limits.frameBytes();
        link.locked(() -> onResponse(queued.id(), Frames.Failure.of(new WaxwingException(ErrorCode.TOO_LARGE, text))));
    }
}
