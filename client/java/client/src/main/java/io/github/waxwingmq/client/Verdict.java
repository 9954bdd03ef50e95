package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** How a delivery is settled: the fields op, has_delay, delay_ms and reason of a Settlement in the frame catalog. */
record Verdict(int op, @Nullable Duration delay, String reason) {
    private static final int OP_ACK = 1;
    private static final int OP_NACK = 2;
    private static final int OP_REJECT = 3;
    private static final int OP_EXTEND = 4;
    private static final int OP_RELEASE = 5;
    private static final int OP_POSTPONE = 6;
    private static final int REASON_BYTES_MAX = 512;

    static final Verdict ACK = new Verdict(OP_ACK, null, "");
    static final Verdict EXTEND = new Verdict(OP_EXTEND, null, "");
    static final Verdict RELEASE = new Verdict(OP_RELEASE, null, "");

    static Verdict retry(String reason, @Nullable Duration delay) {
        return new Verdict(OP_NACK, delay, shorten(reason));
    }

    static Verdict reject(String reason) {
        return new Verdict(OP_REJECT, null, shorten(reason));
    }

    static Verdict postpone(Duration delay) {
        return new Verdict(OP_POSTPONE, delay, "");
    }

    /** Returns the verdict for what a handler has thrown. */
    static Verdict of(Throwable thrown) {
        if (thrown instanceof PostponeException postpone) {
            return postpone(postpone.delay());
        }
        if (thrown instanceof RetryException retry) {
            return retry(String.valueOf(retry.getMessage()), retry.delay());
        }
        if (thrown instanceof RejectException) {
            return reject(String.valueOf(thrown.getMessage()));
        }
        return retry(thrown.toString(), null);
    }

    /** Cuts a reason to the protocol's limit, between characters. */
    static String shorten(String reason) {
        ByteBuffer bytes = ByteBuffer.allocate(REASON_BYTES_MAX);
        UTF_8.newEncoder().onMalformedInput(CodingErrorAction.REPLACE).encode(CharBuffer.wrap(reason), bytes, true);
        return new String(bytes.array(), 0, bytes.position(), UTF_8);
    }

    boolean isAck() {
        return op == OP_ACK;
    }

    boolean isExtension() {
        return op == OP_EXTEND;
    }

    boolean isRelease() {
        return op == OP_RELEASE;
    }

    /** Returns whether it uses up an attempt. */
    boolean isFailure() {
        return op == OP_NACK || op == OP_REJECT;
    }

    /** Returns whether it reports the result of work, which would be lost without it. */
    boolean isOutcome() {
        return !isExtension() && !isRelease();
    }
}
