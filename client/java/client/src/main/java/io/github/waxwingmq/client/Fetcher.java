package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/** A member that gives its records to calls of {@link #fetch}. */
final class Fetcher extends Member<Job> implements GroupConsumer {
    /** With a shorter wait, an application that polls might never get a record. */
    private static final long WAIT_NANOS_MIN = TimeUnit.MILLISECONDS.toNanos(100);

    /** A call of fetch that waits for records. */
    private static final class Fetch {
        final int count;
        final Waiter<List<Job>> result = new Waiter<>();

        Fetch(int count) {
            this.count = count;
        }
    }

    /** Guarded by the link's lock. */
    private final Deque<Fetch> fetches = new ArrayDeque<>();

    Fetcher(Link link, String group, ConsumerOptions options) {
        super(link, group, options.window, options.timeLimit);
    }

    @Override
    public List<Job> fetch(int count, Duration wait) {
        Arguments.range("count", count, 1, Integer.MAX_VALUE);
        long waitNanos = Math.max(Arguments.waitTime("the wait", wait).toNanos(), WAIT_NANOS_MIN);
        Fetch fetch = new Fetch(Math.min(count, WorkerOptions.CONCURRENCY_MAX));

        Link.Timer timer = link.lockedGet(() -> {
            checkOpen(error -> error.during(operation));
            fetches.add(fetch);
            dispatch();
            raiseDemand();
            return link.after(waitNanos, () -> {
                if (fetches.remove(fetch)) {
                    fetch.result.succeed(List.of());
                }
            });
        });

        try {
            return fetch.result.await(link, reason -> {
                if (fetches.remove(fetch)) {
                    fetch.result.fail(reason.during(operation));
                }
            });
        } finally {
            timer.cancel();
        }
    }

    private void checkOpen(UnaryOperator<WaxwingException> describe) {
        if (ended != null || isStopping()) {
            throw describe.apply(ended != null ? ended : WaxwingException.closed());
        }
    }

    @Override
    Job newDelivery(Content content, Frames.Run run, int index) {
        return new Job(content, run, index, this);
    }

    @Override
    int wanted() {
        return running.size() + fetches.stream().mapToInt(fetch -> fetch.count).sum();
    }

    @Override
    void dispatch() {
        while (!fetches.isEmpty() && !queue.isEmpty()) {
            Fetch fetch = fetches.remove();
            List<Job> jobs = new ArrayList<>();
            while (jobs.size() < fetch.count && !queue.isEmpty()) {
                Job job = queue.remove();
                start(job);
                jobs.add(job);
            }
            fetch.result.succeed(Collections.unmodifiableList(jobs));
        }
    }

    /** Takes the lock. After the call's timeout, the member still goes on trying. */
    CompletableFuture<Void> settle(Job job, Verdict verdict) {
        AsyncResult<@Nullable Void> result = new AsyncResult<>(link.callbacks, null, null);
        Call<@Nullable Void> call = new Call<>(link, describe(job), true, result);
        link.locked(() -> call.start(link.timeout.toNanos(), () -> {
            checkOpen(error -> error);

            Work work = running.get(job);
            if (work == null || work.excuses(verdict)) {
                release(job);
                throw leaseLost("the lease has ended, so this did not count");
            }

            call.setUncertain(true);
            finish(work, verdict, call);
        }));
        return result;
    }

    /** Takes the lock. */
    void release(Job job) {
        link.locked(() -> {
            Work work = running.get(job);
            if (work != null) {
                finish(work, Verdict.RELEASE, null);
            }
        });
    }

    /** A job that is certainly lost takes no room, even if the application never settles it. */
    @Override
    void lose(Work work, Work.Lease lease, String why) {
        if (lease == Work.Lease.LOST) {
            running.remove(work.delivery);
        }
        super.lose(work, lease, why);
    }

    /** Unsettled jobs count unless they were canceled. Otherwise a record that ends the program would never die. */
    @Override
    void finishWork() {
        failFetches(WaxwingException.closed());
        for (Work work : List.copyOf(running.values())) {
            if (work.lease != Work.Lease.HELD) {
                finish(work, Verdict.RELEASE, null);
            }
        }
        leave();
    }

    @Override
    public void end(WaxwingException reason) {
        super.end(reason);
        failFetches(reason);
    }

    private void failFetches(WaxwingException reason) {
        fetches.forEach(fetch -> fetch.result.fail(reason.during(operation)));
        fetches.clear();
    }
}
