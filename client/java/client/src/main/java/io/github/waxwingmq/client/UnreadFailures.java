package io.github.waxwingmq.client;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The failed publishes whose futures the application has not looked at. It is thread-safe. */
final class UnreadFailures {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    private static final int EXAMPLES_MAX = 1000;

    // Guarded by this.
    private final Map<Object, WaxwingException> examples = new LinkedHashMap<>();
    private long count;

    private final AtomicReference<@Nullable String> lastLogged = new AtomicReference<>();

    synchronized void add(Object future, WaxwingException error) {
        count++;
        if (examples.size() < EXAMPLES_MAX) {
            examples.put(future, error);
        }
    }

    synchronized void remove(Object future) {
        count--;
        examples.remove(future);
    }

    /** Logs a failure unless it repeats the previous one, because an outage fails thousands of records alike. */
    void log(WaxwingException error) {
        String previous = lastLogged.getAndSet(error.getMessage());
        if (!Objects.equals(previous, error.getMessage())) {
            LOG.warn("{}", error.getMessage());
        }
    }

    synchronized void throwIfAny() {
        if (count <= 0) {
            return;
        }

        String text = count + " publishes have failed, and the program has not read their results";
        WaxwingException first = examples.values().stream().findFirst().orElse(null);
        if (first == null) {
            throw new WaxwingException(ErrorCode.CLOSED, text);
        }
        throw new WaxwingException(first.code(), text + "; the first: " + first.getMessage(), first);
    }
}
