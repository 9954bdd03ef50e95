package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.Reply;
import io.github.waxwingmq.client.Request;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Calls a method of a singleton bean for each request to a topic, and replies with its result.
 *
 * <p>The method takes the body, a {@link Request}, or both. Bodies are converted as for a {@link WaxwingListener}. To
 * reply with a key or headers, return a {@link Reply}. After an exception the caller gets {@code HANDLER_FAILED}, with
 * the exception's class and message.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface WaxwingResponder {
    /** A topic or a pattern, which may contain <code>${placeholders}</code>. The topic need not exist. */
    String topic();

    /** How many calls may run at once, up to 10,000. */
    int concurrency() default 64;
}
