package io.github.waxwingmq.client;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** A member's settlements that the broker has not confirmed yet. All methods need the link's lock. */
final class Settlements {
    private static final int FRAMES_MAX = 4;
    private static final int FRAME_ITEMS_MAX = 1000;
    private static final int FRAME_RECORDS_MAX = 10_000;

    /** Keeps a frame with many long reasons within the smallest frame limit that a node can have. */
    private static final int FRAME_REASON_CHARS_MAX = 8000;

    /** One verdict for consecutive records. */
    static final class Item {
        final Verdict verdict;
        final Delivery first;

        /** One for each record if the application waits for the broker's response, and otherwise none. */
        final List<Call<@Nullable Void>> calls = new ArrayList<>();

        int count = 1;

        /** It was sent before and got no response, so it may have counted already. */
        boolean repeated;

        Item(Verdict verdict, Delivery first) {
            this.verdict = verdict;
            this.first = first;
        }

        List<Object> encode() {
            Duration delay = verdict.delay();
            long delayMillis = delay == null ? 0 : Arguments.millis("the delay", delay);
            return List.of(
                    verdict.op(),
                    first.run.partitionId(),
                    first.offset(),
                    count,
                    first.run.attempt(),
                    delay != null,
                    delayMillis,
                    verdict.reason());
        }

        /** After the error LIMIT, the broker may have accepted a part of the frame. */
        void fail(Call<@Nullable Void> call, WaxwingException error) {
            call.setUncertain(repeated || error.code() == ErrorCode.LIMIT);
            call.end(error);
        }

        private boolean isFollowedBy(Delivery next) {
            return first.run.partitionId() == next.run.partitionId()
                    && first.offset() + count == next.offset()
                    && first.run.attempt() == next.run.attempt();
        }
    }

    /** The items of one SETTLE. It is compared by identity. */
    static final class Frame {
        final List<Item> items = new ArrayList<>();
    }

    private final Deque<Item> waiting = new ArrayDeque<>();
    private final Set<Frame> inFlight = new LinkedHashSet<>();

    boolean isEmpty() {
        return waiting.isEmpty() && inFlight.isEmpty();
    }

    boolean canSend() {
        return !waiting.isEmpty() && inFlight.size() < FRAMES_MAX;
    }

    /** Returns whether further extensions would only pile up behind one that is waiting. */
    boolean isCongested() {
        return inFlight.size() == FRAMES_MAX && waiting.stream().anyMatch(item -> item.verdict.isExtension());
    }

    /** Acknowledgements of consecutive records become one item. */
    void add(Verdict verdict, Delivery delivery, @Nullable Call<@Nullable Void> call) {
        Item item = waiting.peekLast();
        if (item != null
                && verdict.isAck()
                && item.verdict.isAck()
                && item.count < FRAME_RECORDS_MAX
                && item.isFollowedBy(delivery)) {
            item.count++;
        } else {
            item = new Item(verdict, delivery);
            waiting.add(item);
        }

        if (call != null) {
            item.calls.add(call);
        }
    }

    /** Takes the next frame's items. It needs {@link #canSend}. */
    Frame nextFrame() {
        Frame frame = new Frame();
        int records = 0;
        int reasonChars = 0;
        while (!waiting.isEmpty()
                && frame.items.size() < FRAME_ITEMS_MAX
                && reasonChars < FRAME_REASON_CHARS_MAX
                && records + waiting.element().count <= FRAME_RECORDS_MAX) {
            Item item = waiting.remove();
            frame.items.add(item);
            records += item.count;
            reasonChars += item.verdict.reason().length();
        }

        inFlight.add(frame);
        return frame;
    }

    /** Returns false if the frame's items were queued again or given up meanwhile. */
    boolean isInFlight(Frame frame) {
        return inFlight.contains(frame);
    }

    void finish(Frame frame) {
        inFlight.remove(frame);
    }

    /** Queues the unconfirmed settlements again, for another connection. Settling twice is harmless. */
    void requeue() {
        inFlight.forEach(frame -> frame.items.forEach(item -> item.repeated = true));
        List<Item> open = unconfirmed();
        inFlight.clear();
        waiting.clear();
        waiting.addAll(open);
    }

    /** Gives up all settlements. Returns whether an outcome is lost that no caller learns of. */
    boolean abandon(WaxwingException reason) {
        requeue();
        List<Item> items = List.copyOf(waiting);
        waiting.clear();

        items.forEach(item -> item.calls.forEach(call -> item.fail(call, reason)));
        return items.stream().anyMatch(item -> item.verdict.isOutcome() && item.calls.isEmpty());
    }

    /** A record that is still held when the member leaves uses up an attempt, which a released one must not. */
    void dropReleases() {
        waiting.removeIf(item -> item.verdict.isRelease());
    }

    /** Adds a HeldRecord for each record whose settlement is not confirmed. */
    void listHeld(List<Object> held) {
        for (Item item : unconfirmed()) {
            for (int i = 0; i < item.count; i++) {
                held.add(List.of(item.first.run.partitionId(), item.first.offset() + i, item.first.run.attempt()));
            }
        }
    }

    /** A sent release is left out: its record may come again with the same number, and a repeat would hit it. */
    private List<Item> unconfirmed() {
        List<Item> items = new ArrayList<>();
        inFlight.forEach(frame ->
                frame.items.stream().filter(item -> item.verdict.isOutcome()).forEach(items::add));
        waiting.stream().filter(item -> !item.verdict.isExtension()).forEach(items::add);
        return items;
    }
}
