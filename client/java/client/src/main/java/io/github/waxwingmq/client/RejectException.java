package io.github.waxwingmq.client;

import org.jspecify.annotations.Nullable;

/**
 * A handler throws this if its record can never be handled. The record is dead at once, with the message as its reason.
 * This differs from {@link RejectedException}, which reports a failed write.
 */
public final class RejectException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** The broker keeps 512 bytes of the reason. */
    public RejectException(String reason) {
        super(reason);
    }

    /** The broker keeps 512 bytes of the reason. The cause is only logged. */
    public RejectException(String reason, @Nullable Throwable cause) {
        super(reason, cause);
    }
}
