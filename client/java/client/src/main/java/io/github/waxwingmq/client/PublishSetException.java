package io.github.waxwingmq.client;

import java.util.Collections;
import java.util.Map;

/** Some records of a {@link PublishSet} have failed. All others are stored. The code is that of the first failure. */
public final class PublishSetException extends WaxwingException {
    private static final long serialVersionUID = 1;

    private final Map<Long, WaxwingException> failures;

    PublishSetException(Map<Long, WaxwingException> failures, WaxwingException first) {
        super(
                first.code(),
                failures.size() + " records of the set have failed; the first: " + first.getMessage(),
                first);
        this.failures = failures;
    }

    /**
     * Returns the failures in the order of the numbers that {@link PublishSet#add} has returned. Each is a {@link
     * RejectedException} or an {@link UnknownOutcomeException}.
     */
    public Map<Long, WaxwingException> failures() {
        return Collections.unmodifiableMap(failures);
    }

    /** Returns false, because repeating the whole set would duplicate its stored records. */
    @Override
    public boolean isRetryable() {
        return false;
    }
}
