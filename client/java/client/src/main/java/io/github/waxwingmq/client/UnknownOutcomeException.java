package io.github.waxwingmq.client;

import org.jspecify.annotations.Nullable;

/**
 * A write that may take effect once, or never. Repeat it only if a duplicate is harmless, or if it has an {@linkplain
 * OutgoingRecord.Builder#idempotencyKey idempotency key}.
 */
public final class UnknownOutcomeException extends WaxwingException {
    private static final long serialVersionUID = 1;

    UnknownOutcomeException(ErrorCode code, String message, @Nullable Throwable cause, boolean isTransient) {
        super(code, message, cause, isTransient, -1);
    }
}
