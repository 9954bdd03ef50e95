package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * A member of a consumer group. It keeps leases and sends settlements, and a subclass gives the records to the
 * application. All methods need the link's lock.
 */
abstract class Member<D extends Delivery> extends Registration {
    static final int DEFAULT_WINDOW = 4096;

    /** The protocol's limit for a list of held records. */
    private static final int HELD_MAX = 10_000;

    /** How long the broker keeps the records of a member without a connection. */
    private static final long REJOIN_NANOS = TimeUnit.SECONDS.toNanos(5);

    /** How long a stopping member waits for the broker's last responses. */
    private static final long LEAVE_NANOS = TimeUnit.SECONDS.toNanos(5);

    private enum Phase {
        RUNNING,
        /** No further record starts, but running ones may finish. */
        FINISHING,
        /** The last settlements are on their way. */
        SETTLING,
        LEAVING
    }

    final String group;

    /** The deliveries that the application has got and not settled. */
    final Map<Delivery, Work> running = new HashMap<>();

    /** The deliveries that the application has not got yet. The broker may recall them. */
    final Deque<D> queue = new ArrayDeque<>();

    private final int window;
    private final Duration timeLimit;
    private final byte[] memberId = ProducerId.randomId();
    private final Settlements settlements = new Settlements();
    private final Runnable sendSettlements = this::sendSettlements;

    private Phase phase = Phase.RUNNING;
    private String cluster = "";
    private long resets;
    private int demand;

    /** Rises with each CONSUME, so that an old connection cannot replace a newer one. */
    private long epoch;

    private long ackWaitNanos;
    private Link.@Nullable Timer leaseTimer;
    private long extendAt = System.nanoTime();
    private long detachedAt = System.nanoTime();

    /** When the broker last responded to a settlement, or extended the leases itself. */
    private long confirmedAt = System.nanoTime();

    Member(Link link, String group, int window, Duration timeLimit) {
        super(link, "consume " + group);
        this.group = group;
        this.window = window;
        this.timeLimit = timeLimit;
    }

    abstract D newDelivery(Content content, Frames.Run run, int index);

    /** Returns how many records the application wants to work on at once. */
    abstract int wanted();

    /** Gives queued records to the application, as far as it wants them. */
    abstract void dispatch();

    /** Winds down the application's work at a stop, and then calls {@link #leave}. */
    abstract void finishWork();

    final boolean isStopping() {
        return phase != Phase.RUNNING;
    }

    @Override
    final boolean holdsRecords() {
        return !running.isEmpty();
    }

    @Override
    final Outbound register(Connection next) {
        if (!cluster.equals(next.info.cluster())) {
            forgetDeliveries("the cluster was replaced");
        }
        cluster = next.info.cluster();

        epoch++;
        return Outbound.of(
                Kind.CONSUME, sub, group, memberId, window, held(), resets, Outbound.LINEARIZABLE, epoch, true);
    }

    @Override
    final void onAccepted(Object response) {
        // The response to an extension says which leases are lost.
        extendAt = System.nanoTime();
        sendSoon();
        continueStop();
    }

    @Override
    final void detach() {
        if (accepted) {
            detachedAt = System.nanoTime();
        }
        queue.clear();
        settlements.requeue();
        super.detach();
    }

    @Override
    final void onRefused(WaxwingException error) {
        if (error.code() == ErrorCode.CONFLICT) {
            forgetDeliveries("the group was reset");
            registerLater(error);
        } else {
            super.onRefused(error);
        }
    }

    /** The member leaves only at its end. One that is about to register again would lose its records. */
    @Override
    final void unsubscribe() {
        if (ended != null && connection != null) {
            connection.ask(farewell(), () -> {});
        }
    }

    private Outbound farewell() {
        settlements.dropReleases();
        return Outbound.of(Kind.UNSUBSCRIBE, sub, true, held());
    }

    private void forgetDeliveries(String why) {
        settlements.abandon(leaseLost(why));
        List.copyOf(running.values()).forEach(work -> lose(work, Work.Lease.LOST, why));
    }

    /** Lists the records that have started and are not known to be settled. The broker takes all others back. */
    private List<Object> held() {
        List<Object> held = new ArrayList<>();
        settlements.listHeld(held);
        for (Work work : running.values()) {
            if (work.lease != Work.Lease.LOST) {
                held.add(List.of(work.delivery.run.partitionId(), work.delivery.offset(), work.delivery.run.attempt()));
            }
        }
        return held.subList(Math.max(held.size() - HELD_MAX, 0), held.size());
    }

    @Override
    final void onMessage(Frames.Addressed message) {
        if (message instanceof Frames.Leased leased && !isStopping()) {
            onLeased(leased);
        } else if (message instanceof Frames.Event event && event.type() == Frames.Event.EXTENDED) {
            confirmedAt = System.nanoTime();
        } else if (message instanceof Frames.Event event && event.type() == Frames.Event.RECALL) {
            queue.clear();
            demand = isStopping() ? 0 : Math.min(wanted(), window);
            requireNonNull(connection).tell(Outbound.of(Kind.DEMAND, sub, demand, true, held()));
        }
    }

    /** Tells the broker if the application wants more records than before. Only a recall lowers the demand. */
    final void raiseDemand() {
        int wanted = Math.min(wanted(), window);
        if (wanted > demand && connection != null) {
            demand = wanted;
            connection.tell(Outbound.of(Kind.DEMAND, sub, demand, false, List.of()));
        }
    }

    private void onLeased(Frames.Leased leased) {
        resets = leased.resets();
        setAckWait(TimeUnit.MILLISECONDS.toNanos(leased.ackWaitMillis()));

        for (Frames.RunRecords each : leased.runs()) {
            for (int i = 0; i < each.records().size(); i++) {
                queue.add(newDelivery(each.records().get(i), each.run(), i));
            }
        }
        dispatch();
    }

    private void setAckWait(long nanos) {
        if (nanos == ackWaitNanos) {
            return;
        }

        ackWaitNanos = nanos;
        extendAt = System.nanoTime() + nanos / 4;
        if (leaseTimer != null) {
            leaseTimer.cancel();
        }
        leaseTimer = link.every(
                Math.max(Math.min(nanos / 6, TimeUnit.MILLISECONDS.toNanos(Link.TICK_MILLIS)), 1), this::watchLeases);
    }

    /** Notes that the application gets a delivery. Its lease is extended until {@link #finish}. */
    final Work start(D delivery) {
        Work work = new Work(delivery);
        running.put(delivery, work);
        return work;
    }

    /** Settles a delivery. Returns false if the member has stopped waiting for it, as after its time limit. */
    final boolean finish(Work work, Verdict verdict, @Nullable Call<@Nullable Void> call) {
        if (running.remove(work.delivery) == null) {
            return false;
        }

        if (work.lease != Work.Lease.LOST) {
            settlements.add(work.excuses(verdict) ? Verdict.RELEASE : verdict, work.delivery, call);
            sendSoon();
        }
        return true;
    }

    /** Extends the leases of running deliveries, and cancels those that have timed out or may have lost their lease. */
    private void watchLeases() {
        long now = System.nanoTime();
        boolean extend = accepted && now - extendAt >= 0 && !settlements.isCongested();
        if (extend) {
            extendAt = now + ackWaitNanos / 4;
        }

        for (Work work : List.copyOf(running.values())) {
            if (now - work.started > timeLimit.toNanos()) {
                timeOut(work);
                continue;
            }

            boolean unconfirmed =
                    Math.min(now - work.started, now - confirmedAt) > Math.max(ackWaitNanos, REJOIN_NANOS);
            if (unconfirmed || (!accepted && now - detachedAt > REJOIN_NANOS)) {
                lose(work, Work.Lease.UNCERTAIN, "the lease could not be extended in time");
            }

            // An uncertain lease is extended too, because the broker may still keep the record for this member.
            if (extend && work.lease != Work.Lease.LOST) {
                settlements.add(Verdict.EXTEND, work.delivery, null);
            }
        }
        sendSoon();
    }

    void timeOut(Work work) {
        String reason = "the record was not handled within " + timeLimit.toMillis() + " ms";
        finish(work, Verdict.retry(reason, null), null);
        link.warn(describe(work.delivery) + ": " + reason);
        work.cancel();
    }

    /** Downgrades a lease. Only the first downgrade warns and cancels the work. */
    void lose(Work work, Work.Lease lease, String why) {
        Work.Lease before = work.lease;
        if (before != Work.Lease.LOST) {
            work.lease = lease;
        }

        if (before == Work.Lease.HELD) {
            link.warn(describe(work.delivery) + ": " + leaseLost(why).getMessage());
            work.cancel();
        }
    }

    static WaxwingException leaseLost(String why) {
        return new WaxwingException(ErrorCode.LEASE_LOST, why + "; another member may get the record");
    }

    final String describe(Delivery delivery) {
        return operation + ": " + delivery + ", attempt " + delivery.attempt();
    }

    private void sendSoon() {
        if (accepted && settlements.canSend()) {
            requireNonNull(connection).beforeNextWrite(sendSettlements);
        }
    }

    private void sendSettlements() {
        while (accepted && settlements.canSend()) {
            Settlements.Frame frame = settlements.nextFrame();
            Outbound request = Outbound.of(
                    Kind.SETTLE,
                    sub,
                    frame.items.stream().map(Settlements.Item::encode).toList());
            requireNonNull(connection)
                    .ask(
                            request,
                            Frames.Settled.class,
                            response -> onSettled(frame, response),
                            failure -> onNotSettled(frame, failure.error()));
        }
    }

    private void onSettled(Settlements.Frame frame, Frames.Settled response) {
        if (!settlements.isInFlight(frame)) {
            return;
        }
        settlements.finish(frame);
        confirmedAt = System.nanoTime();

        // The broker numbers the stale records through all items.
        BitSet stale = new BitSet();
        response.stale().stream()
                .filter(number -> number >= 0 && number < HELD_MAX)
                .forEach(number -> stale.set(number.intValue()));

        int first = 0;
        for (Settlements.Item item : frame.items) {
            onItemSettled(item, stale.get(first, first + item.count));
            first += item.count;
        }
        sendSoon();
        continueStop();
    }

    private void onItemSettled(Settlements.Item item, BitSet stale) {
        for (int i = 0; i < item.calls.size(); i++) {
            if (stale.get(i)) {
                item.fail(item.calls.get(i), leaseLost("the lease has ended"));
            } else {
                item.calls.get(i).succeed(null);
            }
        }
        if (stale.isEmpty() || !item.calls.isEmpty()) {
            return;
        }

        Work work = running.get(item.first);
        if (item.verdict.isExtension() && work != null) {
            lose(work, Work.Lease.LOST, "the lease has ended");
        } else if (item.verdict.isOutcome()) {
            link.warn(describe(item.first) + ": " + stale.cardinality() + " of " + item.count
                    + " records were settled after their lease had ended");
        }
    }

    private void onNotSettled(Settlements.Frame frame, WaxwingException error) {
        if (!settlements.isInFlight(frame)) {
            return;
        }
        if (error.isTransient() || error.isUnknown()) {
            registerLater(error);
            return;
        }

        settlements.finish(frame);
        link.warn(operation + ": records will come again: " + error.getMessage());
        frame.items.forEach(item -> item.calls.forEach(call -> item.fail(call, error)));
        sendSoon();
        continueStop();
    }

    @Override
    final void beginStop() {
        if (!isStopping() && ended == null) {
            phase = Phase.FINISHING;
            queue.clear();
            finishWork();
        }
    }

    /** Sends the last settlements, and leaves the group. Deliveries that are still running then count as failed. */
    final void leave() {
        if (phase == Phase.FINISHING) {
            phase = Phase.SETTLING;
            link.after(LEAVE_NANOS, () -> end(WaxwingException.closed()));
            continueStop();
        }
    }

    private void continueStop() {
        boolean settled = phase == Phase.SETTLING || phase == Phase.LEAVING;
        if (!settled || !settlements.isEmpty()) {
            return;
        }
        if (connection == null) {
            end(WaxwingException.closed());
            return;
        }

        // A member that registers again meanwhile leaves once that is accepted.
        if (!accepted) {
            return;
        }

        long own = sub;
        phase = Phase.LEAVING;
        connection.ask(farewell(), () -> {
            if (own == sub) {
                detach();
                end(WaxwingException.closed());
            }
        });
    }

    /** Running work is not listed as held when the member leaves, so its records return without using up an attempt. */
    @Override
    public void end(WaxwingException reason) {
        if (ended != null) {
            return;
        }

        if (leaseTimer != null) {
            leaseTimer.cancel();
        }
        running.values().forEach(Work::cancel);
        running.clear();
        super.end(reason);

        if (settlements.abandon(reason)) {
            link.warn(operation + ": handled records may come again, because their outcome was not confirmed");
        }
    }
}
