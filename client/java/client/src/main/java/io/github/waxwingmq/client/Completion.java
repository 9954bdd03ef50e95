package io.github.waxwingmq.client;

import org.jspecify.annotations.Nullable;

/** Takes the result of an operation. One method is called once, under the link's lock, and must not block. */
interface Completion<T extends @Nullable Object> {
    void succeed(T value);

    void fail(WaxwingException error);
}
