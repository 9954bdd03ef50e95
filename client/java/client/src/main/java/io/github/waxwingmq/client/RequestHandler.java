package io.github.waxwingmq.client;

/** Responds to requests. Several threads call it at once. */
@FunctionalInterface
public interface RequestHandler {
    /** If it throws, the caller gets {@link ErrorCode#HANDLER_FAILED} with the exception's class and message. */
    Reply handle(Request request) throws Exception;
}
