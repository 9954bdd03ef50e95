package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.PostponeException;
import io.github.waxwingmq.client.RejectException;
import io.github.waxwingmq.client.RetryException;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Calls a method of a singleton bean for each record of a consumer group, at least once.
 *
 * <pre>
 * &#64;WaxwingListener(group = "billing", concurrency = 8)
 * void bill(Order order, Delivery delivery) { ... }
 * </pre>
 *
 * <p>The method returns {@code void}, and takes the body, a {@link Delivery}, or both. A {@code byte[]} or a {@code
 * String} gets the body as it is. Any other type is read from JSON, with the application's mapper.
 *
 * <p>Returning acknowledges the record, and an exception retries it. {@link RetryException}, {@link PostponeException}
 * and {@link RejectException} choose other outcomes. A body that cannot be converted is dead at once. So is a
 * tombstone, unless the parameter is nullable.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface WaxwingListener {
    /** The group's name, which may contain <code>${placeholders}</code>. */
    String group();

    /** How many calls may run at once, up to 10,000. Default: {@code waxwing.listener.concurrency}. */
    int concurrency() default 0;

    /**
     * After this time, such as "30s", a call is interrupted and its attempt fails. It may contain placeholders.
     * Default: {@code waxwing.listener.time-limit}.
     */
    String timeLimit() default "";
}
