package io.github.waxwingmq.client;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Executor;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A member that calls a handler for each record. */
final class HandlerMember extends Member<Delivery> implements Worker {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    /** Java cannot stop a thread. So many may ignore their time limit, besides the concurrency, before it gives up. */
    private static final int STUCK_MAX = 64;

    private final Handler handler;
    private final WorkerOptions options;
    private final Executor threads;
    private final @Nullable Tracer tracer;

    /** Guarded by the link's lock. The handlers that have timed out and not returned yet. */
    private final Set<Work> stuck = new HashSet<>();

    HandlerMember(
            Link link,
            String group,
            Handler handler,
            WorkerOptions options,
            Executor threads,
            @Nullable Tracer tracer) {
        super(link, group, Math.max(DEFAULT_WINDOW, options.concurrency), options.timeLimit);
        this.handler = handler;
        this.options = options;
        this.threads = threads;
        this.tracer = tracer;
    }

    @Override
    Delivery newDelivery(Content content, Frames.Run run, int index) {
        return new Delivery(content, run, index);
    }

    @Override
    int wanted() {
        return options.concurrency;
    }

    @Override
    void dispatch() {
        while (canStart()) {
            Work first = start(queue.remove());
            threads.execute(() -> handleAll(first));
        }
    }

    private boolean canStart() {
        return running.size() < options.concurrency && !queue.isEmpty();
    }

    /** A thread goes on with queued records, which saves a thread switch for each. */
    private void handleAll(Work first) {
        Work work = first;
        while (work != null) {
            work.thread = Thread.currentThread();
            Throwable thrown = work.delivery.isCanceled() ? new InterruptedException() : handle(work.delivery);
            work = finishAndTakeNext(work, thrown);
        }
    }

    /** Calls the handler without the lock, and returns what it has thrown. */
    private @Nullable Throwable handle(Delivery delivery) {
        try {
            if (tracer == null) {
                handler.handle(delivery);
            } else {
                tracer.process(delivery, group, () -> {
                    handler.handle(delivery);
                    return Boolean.TRUE;
                });
            }
            return null;
        } catch (PostponeException e) {
            return e;
        } catch (Throwable e) {
            // A cancellation has its own warning.
            if (!delivery.isCanceled()) {
                LOG.warn("{}: the handler has failed", describe(delivery), e);
            }
            return e;
        }
    }

    private @Nullable Work finishAndTakeNext(Work work, @Nullable Throwable thrown) {
        Verdict verdict = thrown == null ? Verdict.ACK : Verdict.of(thrown);
        link.lock.lock();
        try {
            // From here on nothing interrupts the thread for this record, so its next record starts clean.
            work.thread = null;
            Thread.interrupted();

            // A client that is closing refuses some calls of its handlers, which says nothing about the record.
            boolean refused = isStopping() && thrown instanceof WaxwingException e && e.code() == ErrorCode.CLOSED;

            // A handler may return early when it is canceled, so its return does not show that the work is done.
            boolean unfinished = refused || (verdict.isAck() && work.delivery.isCanceled());
            if (!finish(work, unfinished ? Verdict.RELEASE : verdict, null)) {
                stuck.remove(work);
            }

            leaveIfIdle();
            return canStart() ? start(queue.remove()) : null;
        } finally {
            link.lock.unlock();
        }
    }

    @Override
    void timeOut(Work work) {
        super.timeOut(work);
        stuck.add(work);
        if (stuck.size() > options.concurrency + STUCK_MAX) {
            end(new WaxwingException(
                    ErrorCode.HANDLER_TIMEOUT,
                    stuck.size() + " handlers have ignored their time limit and the interrupt"));
            return;
        }

        leaveIfIdle();
        dispatch();
    }

    @Override
    void finishWork() {
        leaveIfIdle();
        if (!running.isEmpty()) {
            link.after(options.grace.toNanos(), this::interruptWork);
        }
    }

    private void leaveIfIdle() {
        if (isStopping() && running.isEmpty()) {
            leave();
        }
    }

    private void interruptWork() {
        for (Work work : List.copyOf(running.values())) {
            finish(work, Verdict.RELEASE, null);
            work.cancel();
        }
        leave();
    }
}
