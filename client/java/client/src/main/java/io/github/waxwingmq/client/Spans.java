package io.github.waxwingmq.client;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** The encoded records of one blocking call, and their spans if the client has a tracer. */
final class Spans {
    final List<Part> parts = new ArrayList<>();
    private final List<Tracer.Send> spans = new ArrayList<>();

    Spans(@Nullable Tracer tracer, List<OutgoingRecord> records) {
        for (OutgoingRecord record : records) {
            Tracer.Send span = tracer == null ? null : tracer.startSend(record.topic(), record.content.headers());
            parts.add(Part.of(record, span));
            if (span != null) {
                spans.add(span);
            }
        }
    }

    /** Runs the call, and ends the spans. {@code acksOf} returns an ack for each record, or an empty list. */
    <T> T around(Supplier<T> call, Function<T, List<Ack>> acksOf) {
        T result;
        try {
            result = call.get();
        } catch (WaxwingException e) {
            spans.forEach(span -> span.fail(e));
            throw e;
        }

        List<Ack> acks = acksOf.apply(result);
        for (int i = 0; i < spans.size(); i++) {
            spans.get(i).succeed(acks.isEmpty() ? null : acks.get(i));
        }
        return result;
    }

    /** Returns an observer that ends the span of an asynchronous publish. */
    static Completion<Ack> ending(Tracer.Send span) {
        return new Completion<>() {
            @Override
            public void succeed(Ack ack) {
                span.succeed(ack);
            }

            @Override
            public void fail(WaxwingException error) {
                span.fail(error);
            }
        };
    }
}
