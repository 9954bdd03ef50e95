package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.Executor;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Calls a handler for each request to a pattern, and sends its reply over the connection that brought the request. */
final class Responder extends Registration implements Worker {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    private static final byte[] NO_RECORD = new byte[0];

    /** A request without a confirmed response. Its fields need the link's lock. */
    private static final class Task {
        final Connection connection;
        final Frames.Called frame;

        @Nullable
        Thread thread;

        boolean canceled;

        Task(Connection connection, Frames.Called frame) {
            this.connection = connection;
            this.frame = frame;
        }

        void cancel() {
            canceled = true;
            if (thread != null) {
                thread.interrupt();
            }
        }
    }

    private final String pattern;
    private final RequestHandler handler;
    private final WorkerOptions options;
    private final Executor threads;
    private final @Nullable Tracer tracer;

    // Guarded by the link's lock.
    private final Set<Task> tasks = new HashSet<>();
    private boolean stopping;
    private boolean left;

    Responder(
            Link link,
            String pattern,
            RequestHandler handler,
            WorkerOptions options,
            Executor threads,
            @Nullable Tracer tracer) {
        super(link, "respond to " + pattern);
        this.pattern = pattern;
        this.handler = handler;
        this.options = options;
        this.threads = threads;
        this.tracer = tracer;
    }

    @Override
    Outbound register(Connection next) {
        return Outbound.of(Kind.RESPOND, sub, pattern, options.concurrency);
    }

    @Override
    void onAccepted(Object response) {}

    @Override
    public void onConnected(Connection next) {
        if (stopping) {
            return;
        }

        Connection old = connection;
        long oldSub = sub;
        super.onConnected(next);
        if (old == null || old.isEnded() || ended != null) {
            return;
        }

        // The old registration stays until the new one is in force, so that a renewal leaves no request unanswered.
        link.route(oldSub, this);
        old.hold();
        next.ask(Outbound.of(Kind.PING, 0), () -> {
            old.release();
            old.ask(Outbound.of(Kind.UNSUBSCRIBE, oldSub), () -> link.unroute(oldSub));
        });
    }

    /** Requests may also arrive over a replaced connection, and while the responder is leaving. */
    @Override
    void onFrame(Connection from, Frames.Addressed message) {
        if (message instanceof Frames.Called called && ended == null) {
            start(new Task(from, called));
        } else {
            super.onFrame(from, message);
        }
    }

    @Override
    void onMessage(Frames.Addressed message) {}

    private void start(Task task) {
        tasks.add(task);
        task.connection.hold();

        long limitNanos = Math.min(task.frame.request().timeout().toNanos(), options.timeLimit.toNanos());
        Link.Timer timer = link.after(limitNanos, task::cancel);
        threads.execute(() -> {
            link.locked(() -> {
                task.thread = Thread.currentThread();
                if (task.canceled) {
                    task.cancel();
                }
            });

            Outbound response = handle(task);
            timer.cancel();

            link.locked(() -> {
                task.thread = null;
                task.connection.release();
                send(task, response, true);
            });
        });
    }

    /** Calls the handler without the lock, and returns the ANSWER frame. */
    private Outbound handle(Task task) {
        Request request = task.frame.request();
        try {
            Reply reply = tracer == null
                    ? handler.handle(request)
                    : tracer.process(request, null, () -> handler.handle(request));
            byte[] record = requireNonNull(reply, "the handler returned null instead of a Reply")
                    .content
                    .encode();
            return Outbound.of(Kind.ANSWER, task.frame.call(), false, "", record)
                    .withRecordBytes(record.length);
        } catch (Throwable e) {
            LOG.warn("{}: the handler has failed", operation, e);
            return failureOf(task, e instanceof RejectException ? String.valueOf(e.getMessage()) : e.toString());
        }
    }

    private static Outbound failureOf(Task task, String reason) {
        return Outbound.of(Kind.ANSWER, task.frame.call(), true, Verdict.shorten(reason), NO_RECORD);
    }

    private void send(Task task, Outbound response, boolean isFirst) {
        task.connection.ask(response, Object.class, ok -> finish(task), failure -> {
            // If only the reply is refused, the request is still open, and the caller gets the reason instead.
            ErrorCode code = failure.error().code();
            if (isFirst && (code == ErrorCode.INVALID || code == ErrorCode.TOO_LARGE)) {
                send(task, failureOf(task, String.valueOf(failure.error().getMessage())), false);
            } else {
                finish(task);
            }
        });
    }

    private void finish(Task task) {
        tasks.remove(task);
        endIfIdle();
    }

    @Override
    void beginStop() {
        if (stopping || ended != null) {
            return;
        }
        stopping = true;
        link.after(options.grace.toNanos(), () -> end(WaxwingException.closed()));

        Connection present = connection;
        detach();
        if (present == null) {
            onLeft();
        } else {
            present.ask(Outbound.of(Kind.UNSUBSCRIBE, sub), this::onLeft);
        }
    }

    private void onLeft() {
        left = true;
        endIfIdle();
    }

    private void endIfIdle() {
        if (left && tasks.isEmpty()) {
            end(WaxwingException.closed());
        }
    }

    @Override
    public void end(WaxwingException reason) {
        super.end(reason);
        tasks.forEach(Task::cancel);
    }
}
