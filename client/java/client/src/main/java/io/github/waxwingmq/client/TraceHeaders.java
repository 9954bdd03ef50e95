package io.github.waxwingmq.client;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** Reads and writes trace context in headers, for implementations of {@link Tracer}. Names match in any case. */
public final class TraceHeaders {
    private static final Set<String> W3C = Set.of("traceparent", "tracestate", "baggage");

    private TraceHeaders() {}

    /** Returns the first header with this name as text, or null. */
    public static @Nullable String find(ReceivedRecord record, String name) {
        for (Header header : record.headers()) {
            if (header.name().equalsIgnoreCase(name)) {
                return header.text();
            }
        }
        return null;
    }

    /**
     * Returns the caller's headers with those that a propagator has written. A forwarded record may carry an older
     * context, so a new {@code traceparent} also removes the other W3C headers.
     */
    public static List<Header> replace(List<Header> given, Map<String, String> written) {
        Set<String> replaced = new HashSet<>();
        written.keySet().forEach(name -> replaced.add(name.toLowerCase(Locale.ROOT)));
        if (replaced.contains("traceparent")) {
            replaced.addAll(W3C);
        }

        List<Header> headers = new ArrayList<>(given);
        headers.removeIf(header -> replaced.contains(header.name().toLowerCase(Locale.ROOT)));
        written.forEach((name, value) -> headers.add(Header.of(name, value)));
        return headers;
    }
}
