package io.github.waxwingmq.client;

/** Handles a group's records. With a concurrency above 1, several threads call it at once. */
@FunctionalInterface
public interface Handler {
    /**
     * Returning acknowledges the record. Throwing fails the attempt, and the record comes again after the group's
     * backoff. {@link RetryException}, {@link PostponeException} and {@link RejectException} choose other outcomes.
     */
    void handle(Delivery delivery) throws Exception;
}
