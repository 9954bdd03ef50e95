package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.Reply;
import io.github.waxwingmq.client.Request;
import io.github.waxwingmq.client.WorkerOptions;
import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.env.Environment;

/** Finds the annotated methods of all beans, and checks them before any of them starts. */
final class EndpointScanner {
    private static final Duration DEFAULT_SHUTDOWN_TIMEOUT = Duration.ofSeconds(30);

    /** The part of Spring's shutdown timeout that remains for handing back interrupted records. */
    private static final Duration HAND_BACK_TIME = Duration.ofSeconds(5);

    private final ConfigurableListableBeanFactory beans;
    private final Environment environment;
    private final WaxwingProperties.Listener defaults;
    private final Bodies bodies;

    EndpointScanner(
            ConfigurableListableBeanFactory beans,
            Environment environment,
            WaxwingProperties.Listener defaults,
            Bodies bodies) {
        this.beans = beans;
        this.environment = environment;
        this.defaults = defaults;
        this.bodies = bodies;
    }

    List<Endpoint> scan() {
        List<Endpoint> endpoints = new ArrayList<>();
        for (String name : beans.getBeanNamesForType(Object.class)) {
            Class<?> type =
                    ScopedProxyUtils.isScopedTarget(name) ? null : AutoProxyUtils.determineTargetClass(beans, name);
            if (type == null) {
                continue;
            }

            find(type, WaxwingListener.class)
                    .forEach((method, listener) -> endpoints.add(listenerOf(name, method, listener)));
            find(type, WaxwingResponder.class)
                    .forEach((method, responder) -> endpoints.add(responderOf(name, method, responder)));
        }

        checkDistinct(endpoints);
        return defaults.enabled() ? endpoints : List.of();
    }

    /** The mapper ignores unknown fields, so each method would accept the other's records, and acknowledge them. */
    private static void checkDistinct(List<Endpoint> endpoints) {
        Map<String, String> owners = new HashMap<>();
        for (Endpoint endpoint : endpoints) {
            String other = owners.put(endpoint.description(), endpoint.owner());
            if (other != null) {
                throw new IllegalStateException(other + " and " + endpoint.owner() + " are both "
                        + endpoint.description() + ", so each record would reach either of them; keep one");
            }
        }
    }

    private static <A extends Annotation> Map<Method, A> find(Class<?> type, Class<A> annotation) {
        MethodIntrospector.MetadataLookup<A> lookup =
                method -> AnnotatedElementUtils.findMergedAnnotation(method, annotation);
        try {
            return MethodIntrospector.selectMethods(type, lookup);
        } catch (IllegalStateException | LinkageError e) {
            // A library's bean may have methods for optional dependencies that are missing.
            LoggerFactory.getLogger(EndpointScanner.class).debug("cannot read the methods of {}", type, e);
            return Map.of();
        }
    }

    private Endpoint listenerOf(String bean, Method method, WaxwingListener listener) {
        if (method.getReturnType() != void.class) {
            throw BeanMethod.invalid(
                    method,
                    "must return void, because a listener's result would be lost; publish it with WaxwingTemplate");
        }
        BeanMethod target = new BeanMethod(beans.getBean(bean), method, Delivery.class, bodies);
        String group = environment.resolveRequiredPlaceholders(listener.group());

        String limitText = environment.resolveRequiredPlaceholders(listener.timeLimit());
        Duration timeLimit = limitText.isEmpty() ? defaults.timeLimit() : DurationStyle.detectAndParse(limitText);
        WorkerOptions unlimited =
                optionsOf(listener.concurrency() == 0 ? defaults.concurrency() : listener.concurrency());
        WorkerOptions options = timeLimit == null ? unlimited : unlimited.withTimeLimit(timeLimit);

        return new Endpoint(
                "the listener of group " + group,
                bean + "." + method.getName(),
                client -> client.consume(group, options, target::call));
    }

    private Endpoint responderOf(String bean, Method method, WaxwingResponder responder) {
        BeanMethod target = new BeanMethod(beans.getBean(bean), method, Request.class, bodies);
        String topic = environment.resolveRequiredPlaceholders(responder.topic());
        WorkerOptions options = optionsOf(responder.concurrency());

        return new Endpoint(
                "the responder of " + topic,
                bean + "." + method.getName(),
                client -> client.respond(topic, options, request -> replyOf(target.call(request))));
    }

    private Reply replyOf(@Nullable Object result) {
        return result instanceof Reply reply ? reply : Reply.of(bodies.write(result));
    }

    private WorkerOptions optionsOf(int concurrency) {
        Duration timeout = Binder.get(environment)
                .bind("spring.lifecycle.timeout-per-shutdown-phase", Duration.class)
                .orElse(DEFAULT_SHUTDOWN_TIMEOUT);
        Duration reserve = Collections.min(List.of(HAND_BACK_TIME, timeout.dividedBy(2)));
        return WorkerOptions.concurrency(concurrency).withGrace(timeout.minus(reserve));
    }
}
