package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** A record that its group no longer gets, because it was rejected or has used up its attempts. */
public final class DeadRecord extends ReceivedRecord {
    private static final List<String> ITEM_KEYS = List.of("id", "offset", "dead_letter_id", "dead_letter_offset");

    private final Keys keys;

    DeadRecord(Keys keys) {
        super(contentOf(keys), keys.getString("topic"), keys.getString("publisher"));
        this.keys = keys;
    }

    /** A record that compaction has removed has no content. */
    private static Content contentOf(Keys keys) {
        return keys.has("record") ? Content.decode(keys.getBytes("record"), 1).get(0) : Content.EMPTY;
    }

    /** Returns the partition that it was consumed from. */
    public int partition() {
        return keys.getInt("partition");
    }

    /** Returns its offset in that partition. */
    public long offset() {
        return keys.getLong("offset");
    }

    /** Returns how often it was delivered. */
    public long attempts() {
        return keys.getLong("attempts");
    }

    /** Returns why its last attempt has failed. */
    public String reason() {
        return keys.getString("reason");
    }

    /** Returns when it died. */
    public Instant died() {
        return keys.getTime("died");
    }

    /** Returns the topic that has its copy, or "" if it is parked. */
    public String deadLetter() {
        return keys.getString("dead_letter");
    }

    /** Returns whether it cannot be replayed, because it has left its topic or the group has. */
    public boolean isGone() {
        return keys.getBoolean("gone");
    }

    /** Returns the DeadItem that names it in DEAD_SETTLE. */
    Map<String, Long> item() {
        return ITEM_KEYS.stream().collect(Collectors.toMap(key -> key, keys.getMap("item")::getLong));
    }

    /** Returns the record's position and reason. */
    @Override
    public String toString() {
        return topic() + "/" + partition() + "@" + offset() + ": " + reason();
    }
}
