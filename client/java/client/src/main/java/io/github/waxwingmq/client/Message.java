package io.github.waxwingmq.client;

import java.time.Instant;
import org.jspecify.annotations.Nullable;

/** A record that is stored in a topic. */
public class Message extends ReceivedRecord {
    final Frames.Run run;
    private final long offset;

    Message(Content content, Frames.Run run, int index) {
        super(content, run.topic(), run.publisher());
        this.run = run;
        this.offset = run.offset() + index;
    }

    /** Returns the partition's number in the topic, from 0. */
    public int partition() {
        return run.partition();
    }

    /** Returns the record's position in its partition. */
    public long offset() {
        return offset;
    }

    /** Returns when the broker appended the record. */
    public Instant timestamp() {
        return Instant.ofEpochMilli(run.timeMillis());
    }

    /** Returns where a dead letter, a scheduled or a restored record comes from, and otherwise null. */
    public @Nullable Origin origin() {
        return run.origin();
    }

    /** Returns the position after this record, from which a later subscription can continue. */
    public Cursor cursor() {
        return new Cursor(topic(), partition(), run.incarnation(), offset + 1);
    }

    /** Returns the record's position, and none of its content. */
    @Override
    public String toString() {
        return topic() + "/" + partition() + "@" + offset;
    }
}
