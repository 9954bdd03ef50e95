package io.github.waxwingmq.client;

import org.jspecify.annotations.Nullable;

/** A write that has had no effect, and never will. */
public final class RejectedException extends WaxwingException {
    private static final long serialVersionUID = 1;

    RejectedException(ErrorCode code, String message, @Nullable Throwable cause, boolean isTransient, long nextOffset) {
        super(code, message, cause, isTransient, nextOffset);
    }
}
