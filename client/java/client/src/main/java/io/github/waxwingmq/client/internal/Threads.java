package io.github.waxwingmq.client.internal;

import java.lang.reflect.Method;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadFactory;

/** Creates the library's threads. None of them keeps the JVM alive. */
public final class Threads {
    private static final int FIRST_JAVA_WITH_VIRTUAL_THREADS = 21;

    private Threads() {}

    /** Returns a factory of platform threads. Busy handlers cannot starve those, so they carry I/O and timers. */
    public static ThreadFactory daemons(String name) {
        // These threads serve all callers, so they must not inherit the thread-local values of the first.
        return withPresentClassLoader(task -> {
            Thread thread = new Thread(null, task, name, 0, false);
            thread.setDaemon(true);
            return thread;
        });
    }

    /** Handlers and callbacks need the application's class loader, whichever thread happens to start them. */
    private static ThreadFactory withPresentClassLoader(ThreadFactory factory) {
        ClassLoader loader = Thread.currentThread().getContextClassLoader();
        return task -> {
            Thread thread = factory.newThread(task);
            thread.setContextClassLoader(loader);
            return thread;
        };
    }

    /** Starts a platform thread. */
    public static Thread start(String name, Runnable task) {
        Thread thread = daemons(name).newThread(task);
        thread.start();
        return thread;
    }

    /** Returns an executor for handlers, with virtual threads if this JVM has them. */
    public static ExecutorService newHandlerExecutor() {
        if (Runtime.version().feature() < FIRST_JAVA_WITH_VIRTUAL_THREADS) {
            return Executors.newCachedThreadPool(daemons("waxwing-handler"));
        }

        // The library is compiled for Java 17, so it cannot name these methods.
        try {
            Class<?> builderType = Class.forName("java.lang.Thread$Builder");
            Object builder = Thread.class.getMethod("ofVirtual").invoke(null);
            builderType.getMethod("name", String.class).invoke(builder, "waxwing-handler");
            ThreadFactory factory =
                    (ThreadFactory) builderType.getMethod("factory").invoke(builder);

            Method create = Executors.class.getMethod("newThreadPerTaskExecutor", ThreadFactory.class);
            return (ExecutorService) create.invoke(null, withPresentClassLoader(factory));
        } catch (ReflectiveOperationException e) {
            throw new LinkageError("Java " + Runtime.version() + " lacks virtual threads", e);
        }
    }
}
