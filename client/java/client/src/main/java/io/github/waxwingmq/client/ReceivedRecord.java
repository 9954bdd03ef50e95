package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** A record from the broker. Any thread may read it. Its arrays belong to the caller, and are not copied. */
public class ReceivedRecord {
    private final Content content;
    private final String topic;
    private final String publisher;

    ReceivedRecord(Content content, String topic, String publisher) {
        this.content = content;
        this.topic = topic;
        this.publisher = publisher;
    }

    /** Returns the topic that the record came through. */
    public String topic() {
        return topic;
    }

    /** Returns the sender's identity, as the broker has verified it. For a reply, this is the responder. */
    public String publisher() {
        return publisher;
    }

    /** Returns the key, or null without one. */
    public byte @Nullable [] key() {
        return content.key();
    }

    /**
     * Returns the key as text, or null without one.
     *
     * @throws UncheckedIOException if it is not UTF-8
     */
    public @Nullable String keyText() {
        byte[] key = content.key();
        return key == null ? null : decode("key", key);
    }

    /** Returns the body, or null for a tombstone. */
    public byte @Nullable [] body() {
        return content.body();
    }

    /**
     * Returns the body as text, and "" for a tombstone.
     *
     * @throws UncheckedIOException if it is not UTF-8, so that a handler does not acknowledge garbled text
     */
    public String text() {
        byte[] body = content.body();
        return body == null ? "" : decode("body", body);
    }

    /** Returns the headers in the sender's order. */
    public List<Header> headers() {
        return content.headers();
    }

    /** Returns the first header with this name as text, or null if it is missing or has a null value. */
    public @Nullable String header(String name) {
        for (Header header : content.headers()) {
            if (header.name().equals(name)) {
                return header.text();
            }
        }
        return null;
    }

    /** Returns the time to live, counted from the append time, or null without one. */
    public @Nullable Duration ttl() {
        return content.ttlMillis() == 0 ? null : Duration.ofMillis(content.ttlMillis());
    }

    /** Returns the event time that the sender has set, or null without one. */
    public @Nullable Instant eventTime() {
        return content.eventTime();
    }

    private static String decode(String part, byte[] bytes) {
        try {
            return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException e) {
            throw new UncheckedIOException("the record's " + part + " is not UTF-8", e);
        }
    }
}
