package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import org.jspecify.annotations.Nullable;

/** A responder's response. Its arrays are not copied until the handler has returned. */
public final class Reply {
    final Content content;

    private Reply(Content content) {
        this.content = content;
    }

    /** Returns a reply with a body, which may be null. */
    public static Reply of(byte @Nullable [] body) {
        return of(null, List.of(), body);
    }

    /** Returns a reply with a UTF-8 body. */
    public static Reply of(String body) {
        return of(body.getBytes(UTF_8));
    }

    /** Returns a reply with a key and headers. */
    public static Reply of(byte @Nullable [] key, List<Header> headers, byte @Nullable [] body) {
        return new Reply(new Content(key, List.copyOf(headers), body, 0, null));
    }
}
