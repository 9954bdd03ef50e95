package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Murmur2;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/**
 * An encoded record, and what decides its partition.
 *
 * @param keyHash -1 without a key
 * @param digested the bytes for the digest of an idempotency key
 */
@SuppressWarnings("ArrayRecordComponent") // Parts are never compared.
record Part(
        String topic,
        byte[] bytes,
        int keyHash,
        int partition,
        long expectedOffset,
        @Nullable String idempotencyKey,
        byte[] digested) {
    private static final Set<String> TRACE_HEADERS =
            Set.of("traceparent", "tracestate", "baggage", "ce_traceparent", "ce_tracestate", "ce_baggage");

    /** {@code span} supplies the headers if the client has a tracer. */
    static Part of(OutgoingRecord record, Tracer.@Nullable Send span) {
        Content content = record.content;
        byte[] bytes = span == null
                ? content.encode()
                : content.withHeaders(span.headers()).encode();

        // A repeat in another trace must have the same digest.
        byte[] digested = bytes;
        if (span != null && record.idempotencyKey != null) {
            List<Header> untraced = content.headers().stream()
                    .filter(header -> !TRACE_HEADERS.contains(header.name().toLowerCase(Locale.ROOT)))
                    .toList();
            digested = content.withHeaders(untraced).encode();
        }

        int keyHash = content.key() == null ? -1 : Murmur2.hash(content.key());
        return new Part(
                record.topic(),
                bytes,
                keyHash,
                record.partition,
                record.expectedOffset,
                record.idempotencyKey,
                digested);
    }

    boolean expectsOffset() {
        return expectedOffset != OutgoingRecord.ANY;
    }

    boolean hasAnyPartition() {
        return partition == OutgoingRecord.ANY && keyHash < 0;
    }

    /** {@code keyless} stands in for the hash of a record without a key, and must not be negative. */
    int partitionAmong(int partitions, long keyless) {
        if (partition != OutgoingRecord.ANY) {
            return partition;
        }
        return (int) ((keyHash < 0 ? keyless : keyHash) % partitions);
    }

    static byte[] concatenate(List<Part> parts) {
        if (parts.size() == 1) {
            return parts.get(0).bytes;
        }

        ByteBuffer blob = ByteBuffer.allocate(Math.toIntExact(totalBytes(parts)));
        parts.forEach(part -> blob.put(part.bytes));
        return blob.array();
    }

    static long totalBytes(List<Part> parts) {
        long total = 0;
        for (Part part : parts) {
            total += part.bytes.length;
        }
        return total;
    }
}
