package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.RejectException;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.GenericTypeResolver;
import org.springframework.core.MethodParameter;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ReflectionUtils;

/** An annotated method of a bean, and how its arguments come from a record. */
final class BeanMethod {
    /** A method with such a result returns before its work is done, so the record would be settled too early. */
    private static final Pattern ASYNCHRONOUS_TYPE =
            Pattern.compile("(java\\.util\\.concurrent|reactor\\.core|org\\.reactivestreams|io\\.reactivex)\\..*");

    private final Object bean;
    private final Method invocable;
    private final List<Function<ReceivedRecord, @Nullable Object>> arguments = new ArrayList<>();

    /** It throws IllegalStateException if the method cannot be called with a {@code recordType}. */
    BeanMethod(Object bean, Method method, Class<? extends ReceivedRecord> recordType, Bodies bodies) {
        Class<?> beanClass = AopUtils.getTargetClass(bean);
        boolean isAsync = AnnotatedElementUtils.hasAnnotation(method, Async.class)
                || AnnotatedElementUtils.hasAnnotation(beanClass, Async.class);
        if (isAsync
                || ASYNCHRONOUS_TYPE.matcher(method.getReturnType().getName()).matches()) {
            throw invalid(
                    method,
                    "must finish its work before it returns; use concurrency instead of an asynchronous result");
        }

        int modifiers = method.getModifiers();
        if (AopUtils.isCglibProxy(bean) && Modifier.isFinal(modifiers) && !Modifier.isStatic(modifiers)) {
            throw invalid(method, "must not be final, because it would run on its bean's proxy, whose fields are null");
        }

        // The call goes through the bean's proxy, so that @Transactional and other advice apply.
        this.bean = bean;
        this.invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        ReflectionUtils.makeAccessible(invocable);

        boolean hasBody = false;
        for (int i = 0; i < method.getParameterCount(); i++) {
            MethodParameter parameter = new MethodParameter(method, i);
            if (ReceivedRecord.class.isAssignableFrom(parameter.getParameterType())) {
                if (!parameter.getParameterType().isAssignableFrom(recordType)) {
                    throw invalid(
                            method,
                            "can take a " + recordType.getSimpleName() + ", but not a "
                                    + parameter.getParameterType().getSimpleName());
                }
                arguments.add(record -> record);
            } else if (hasBody) {
                throw invalid(method, "can take only one body, besides a " + recordType.getSimpleName());
            } else {
                hasBody = true;
                arguments.add(bodyOf(parameter, beanClass, bodies));
            }
        }
    }

    static IllegalStateException invalid(Method method, String rule) {
        return new IllegalStateException(method.getDeclaringClass().getName() + "." + method.getName() + " " + rule);
    }

    private static Function<ReceivedRecord, @Nullable Object> bodyOf(
            MethodParameter parameter, Class<?> beanClass, Bodies bodies) {
        Type declared = parameter.nestedIfOptional().getNestedGenericParameterType();
        Type type = GenericTypeResolver.resolveType(declared, beanClass);

        // Spring 6 does not see JSpecify's annotation, which is on the type.
        boolean nullable = parameter.isOptional()
                || parameter.getParameter().getAnnotatedType().isAnnotationPresent(Nullable.class);
        boolean optional = parameter.getParameterType() == Optional.class;

        return record -> {
            Object value = bodies.read(record, type);
            if (value == null && !nullable) {
                throw new RejectException("the body is null, but the handler needs a " + type.getTypeName());
            }
            return optional ? Optional.ofNullable(value) : value;
        };
    }

    /** Calls the method, and throws what it throws. */
    @Nullable
    Object call(ReceivedRecord record) throws Exception {
        Object[] values =
                arguments.stream().map(argument -> argument.apply(record)).toArray();
        try {
            return invocable.invoke(bean, values);
        } catch (InvocationTargetException e) {
            ReflectionUtils.rethrowException(e.getTargetException());
            throw e;
        }
    }
}
