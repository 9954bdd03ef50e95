package io.github.waxwingmq.client;

import java.util.ArrayList;
import java.util.List;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;

/**
 * Publishes many records, and lets you wait for them together. Any thread may add records and wait. A set keeps only
 * its open and failed records, so it can take any number.
 */
public final class PublishSet {
    private static final int FIRST_SWEEP = 1024;

    private record Numbered(long number, AsyncResult<Ack> result) {}

    private final Publisher publisher;

    // Guarded by this.
    private final List<Numbered> records = new ArrayList<>();
    private long added;
    private int sweepAt = FIRST_SWEEP;

    PublishSet(Publisher publisher) {
        this.publisher = publisher;
    }

    /** Publishes a record as {@link WaxwingClient#publishAsync} does, and returns its number in the set, from 0. */
    public long add(OutgoingRecord record) {
        AsyncResult<Ack> result = publisher.publishAsync(record);
        synchronized (this) {
            if (records.size() >= sweepAt) {
                records.removeIf(each -> each.result().hasSucceeded());
                sweepAt = Math.max(FIRST_SWEEP, 2 * records.size());
            }

            long number = added;
            added++;
            records.add(new Numbered(number, result));
            return number;
        }
    }

    /**
     * Waits until all records that were added before this call have their outcome.
     *
     * @throws PublishSetException with all failures of the set so far. After an interrupt, it also lists the records
     *     that are still open, as unknown.
     */
    public void await() {
        List<Numbered> snapshot;
        synchronized (this) {
            snapshot = List.copyOf(records);
        }

        TreeMap<Long, WaxwingException> failures = new TreeMap<>();
        for (Numbered record : snapshot) {
            if (record.result().hasSucceeded()) {
                continue;
            }

            try {
                record.result().get();
            } catch (ExecutionException e) {
                failures.put(record.number(), (WaxwingException) e.getCause());
            } catch (InterruptedException e) {
                failures.put(record.number(), WaxwingException.interrupted(e).duringWrite("publish", true));
            }
        }

        if (!failures.isEmpty()) {
            throw new PublishSetException(failures, failures.firstEntry().getValue());
        }
    }
}
