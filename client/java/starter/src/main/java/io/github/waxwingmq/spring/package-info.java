/** The Spring Boot starter. Start with {@link io.github.waxwingmq.spring.WaxwingListener}. */
@NullMarked
package io.github.waxwingmq.spring;

import org.jspecify.annotations.NullMarked;
