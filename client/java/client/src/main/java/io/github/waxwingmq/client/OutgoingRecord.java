package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * A record to publish, schedule or send as a request. Its arrays are not copied until the call that sends it, so leave
 * them unchanged until that call has returned.
 *
 * <pre>{@code
 * OutgoingRecord.to("orders").key("ada").body("3 apples").build()
 * }</pre>
 */
public final class OutgoingRecord {
    /** The value of {@link #partition} and {@link #expectedOffset} when the caller has named none. */
    static final int ANY = -1;

    final Content content;
    final int partition;
    final long expectedOffset;
    final @Nullable String idempotencyKey;
    private final String topic;

    private OutgoingRecord(Builder builder) {
        this.topic = builder.topic;
        this.content = new Content(
                builder.key, List.copyOf(builder.headers), builder.body, builder.ttlMillis, builder.eventTime);
        this.partition = builder.partition;
        this.expectedOffset = builder.expectedOffset;
        this.idempotencyKey = builder.idempotencyKey;
    }

    /** Starts a record for a topic. */
    public static Builder to(String topic) {
        return new Builder(topic);
    }

    /** Returns the record's topic. */
    public String topic() {
        return topic;
    }

    /** Builds an {@link OutgoingRecord}. It is not thread-safe. */
    public static final class Builder {
        private final String topic;
        private final List<Header> headers = new ArrayList<>();
        private byte @Nullable [] key;
        private byte @Nullable [] body;
        private long ttlMillis;
        private @Nullable Instant eventTime;
        private int partition = ANY;
        private long expectedOffset = ANY;
        private @Nullable String idempotencyKey;

        private Builder(String topic) {
            this.topic = Arguments.name("the topic", topic);
        }

        /** Records with the same key go to the same partition. An empty key is a key. Default: none. */
        public Builder key(byte @Nullable [] key) {
            this.key = key;
            return this;
        }

        /** Sets the key as UTF-8. */
        public Builder key(String key) {
            return key(key.getBytes(UTF_8));
        }

        /** Default: null, which is a tombstone. An empty body is not. */
        public Builder body(byte @Nullable [] body) {
            this.body = body;
            return this;
        }

        /** Sets the body as UTF-8. */
        public Builder body(String body) {
            return body(body.getBytes(UTF_8));
        }

        /** Appends a header with a UTF-8 value. */
        public Builder header(String name, String value) {
            headers.add(Header.of(name, value));
            return this;
        }

        /** Appends headers. */
        public Builder headers(List<Header> more) {
            headers.addAll(more);
            return this;
        }

        /** The record is no longer delivered this long after it was appended. Default: no limit. */
        public Builder ttl(Duration ttl) {
            this.ttlMillis = Arguments.millis("ttl", Arguments.positive("ttl", ttl));
            return this;
        }

        /** When the event happened, to the millisecond. The broker only carries it. */
        public Builder eventTime(Instant eventTime) {
            this.eventTime = Instant.ofEpochMilli(eventTime.toEpochMilli());
            return this;
        }

        /** Default: the key's partition, or any for a record without a key. */
        public Builder partition(int partition) {
            Arguments.notNegative("partition", partition);
            this.partition = partition;
            return this;
        }

        /** Stores the record only if it gets this offset. Otherwise it is rejected with {@link ErrorCode#CONFLICT}. */
        public Builder expectOffset(long offset) {
            this.expectedOffset = Arguments.notNegative("the expected offset", offset);
            return this;
        }

        /**
         * For ten minutes, a repeat by the same identity stores nothing, even from another process. A different record
         * with the same key is rejected with {@link ErrorCode#CONFLICT}. The key has 1 to 255 bytes.
         */
        public Builder idempotencyKey(String idempotencyKey) {
            Arguments.range("the length of the idempotency key", idempotencyKey.getBytes(UTF_8).length, 1, 255);
            this.idempotencyKey = idempotencyKey;
            return this;
        }

        /**
         * Returns the record.
         *
         * @throws IllegalArgumentException if it has both an idempotency key and an expected offset
         */
        public OutgoingRecord build() {
            if (idempotencyKey != null && expectedOffset != ANY) {
                throw new IllegalArgumentException(
                        "a record cannot have both an idempotency key and an expected offset");
            }
            return new OutgoingRecord(this);
        }
    }
}
