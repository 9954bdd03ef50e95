package io.github.waxwingmq.client.testing;

import io.github.waxwingmq.client.WaxwingClient;
import java.util.function.Supplier;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Supplies parameters of the types {@link TestBroker} and {@link WaxwingClient} to JUnit tests.
 *
 * <pre>
 * &#64;ExtendWith(WaxwingExtension.class)
 * class BillingTest {
 *     &#64;Test
 *     void billsAnOrder(WaxwingClient client) { ... }
 * }
 * </pre>
 *
 * <p>Each test gets an empty broker of its own, which its {@code BeforeEach} and {@code AfterEach} methods share. If a
 * {@code BeforeAll} method asks for a broker, all tests of the class share that one instead. The same holds for the
 * client. Both are closed afterward.
 */
public final class WaxwingExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final ExtensionContext.Namespace NAMESPACE =
            ExtensionContext.Namespace.create(WaxwingExtension.class);

    /** Hides a resource from the store, which closes an AutoCloseable by itself only in some JUnit versions. */
    private record Held(Object resource) {}

    /** JUnit calls this constructor. */
    public WaxwingExtension() {}

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        return type == TestBroker.class || type == WaxwingClient.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        TestBroker broker = shared(context, TestBroker.class, TestBroker::start);
        if (parameter.getParameter().getType() == TestBroker.class) {
            return broker;
        }
        return shared(context, WaxwingClient.class, () -> broker.clientBuilder().build());
    }

    /** The store also finds the values of enclosing contexts. */
    private static <T> T shared(ExtensionContext context, Class<T> type, Supplier<T> create) {
        ExtensionContext.Store store = context.getStore(NAMESPACE);
        Held held = store.get(type, Held.class);
        if (held == null) {
            held = new Held(create.get());
            store.put(type, held);
        }
        return type.cast(held.resource());
    }

    @Override
    public void afterEach(ExtensionContext context) throws Exception {
        closeOwn(context);
    }

    @Override
    public void afterAll(ExtensionContext context) throws Exception {
        closeOwn(context);
    }

    /** Removal affects only the context's own values. */
    private static void closeOwn(ExtensionContext context) throws Exception {
        try {
            close(context, WaxwingClient.class);
        } finally {
            close(context, TestBroker.class);
        }
    }

    private static void close(ExtensionContext context, Class<? extends AutoCloseable> type) throws Exception {
        Held held = context.getStore(NAMESPACE).remove(type, Held.class);
        if (held != null) {
            type.cast(held.resource()).close();
        }
    }
}
