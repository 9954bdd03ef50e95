package io.github.waxwingmq.client;

import java.util.OptionalLong;
import org.jspecify.annotations.Nullable;

/**
 * A failed call. Branch on {@link #code()} and on the class, never on the message.
 *
 * <p>A failed write is always a {@link RejectedException} or an {@link UnknownOutcomeException}. Calls that write
 * nothing throw this class itself.
 */
public class WaxwingException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final ErrorCode code;
    private final boolean isTransient;
    private final long nextOffset;

    WaxwingException(ErrorCode code, String message) {
        this(code, message, null);
    }

    WaxwingException(ErrorCode code, String message, @Nullable Throwable cause) {
        this(code, message, cause, false, -1);
    }

    WaxwingException(ErrorCode code, String message, @Nullable Throwable cause, boolean isTransient, long nextOffset) {
        super(message, cause);
        this.code = code;
        this.isTransient = isTransient || code.isTransient();
        this.nextOffset = nextOffset;
    }

    /** Returns why the call has failed. */
    public ErrorCode code() {
        return code;
    }

    /** Returns whether it is safe to repeat the call, and that may succeed after a pause. */
    public boolean isRetryable() {
        boolean mayPass = isTransient
                || code == ErrorCode.BUFFER_FULL
                || code == ErrorCode.FULL
                || code == ErrorCode.NO_RESPONDERS;
        return mayPass && !isUnknown();
    }

    /** After an expected offset's {@link ErrorCode#CONFLICT}, returns the offset that the record would get. */
    public OptionalLong nextOffset() {
        return nextOffset < 0 ? OptionalLong.empty() : OptionalLong.of(nextOffset);
    }

    boolean isTransient() {
        return isTransient;
    }

    boolean isUnknown() {
        return this instanceof UnknownOutcomeException;
    }

    /** Returns this error for a call that writes nothing. */
    WaxwingException during(String operation) {
        return new WaxwingException(code, operation + ": " + getMessage(), getCause(), isTransient, nextOffset);
    }

    /** Returns this error for a write. {@code uncertain} says whether any attempt may have had an effect. */
    WaxwingException duringWrite(String operation, boolean uncertain) {
        String message = operation + ": " + getMessage();
        if (uncertain) {
            return new UnknownOutcomeException(
                    code, message + " (it may or may not have happened)", getCause(), isTransient);
        }
        return new RejectedException(code, message, getCause(), isTransient, nextOffset);
    }

    /** Returns an equal error with the stack trace of the current thread, which is the one that a caller needs. */
    WaxwingException here() {
        String message = String.valueOf(getMessage());
        if (isUnknown()) {
            return new UnknownOutcomeException(code, message, getCause(), isTransient);
        }
        if (this instanceof RejectedException) {
            return new RejectedException(code, message, getCause(), isTransient, nextOffset);
        }
        return new WaxwingException(code, message, getCause(), isTransient, nextOffset);
    }

    static WaxwingException closed() {
        return new WaxwingException(ErrorCode.CLOSED, "it is closed");
    }

    /** Restores the interrupt status, so that the caller's own code sees it. */
    static WaxwingException interrupted(InterruptedException cause) {
        Thread.currentThread().interrupt();
        return new WaxwingException(ErrorCode.INTERRUPTED, "the thread was interrupted", cause);
    }

    /** {@code reason} is why the last attempt has failed, if one has. */
    static WaxwingException timedOut(@Nullable WaxwingException reason) {
        return new WaxwingException(
                ErrorCode.TIMEOUT, reason == null ? "timed out" : "timed out: " + reason.getMessage());
    }
}
