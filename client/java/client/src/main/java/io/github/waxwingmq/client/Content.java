package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Compressor;
import io.github.waxwingmq.client.internal.Msgpack;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ProtocolException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.msgpack.core.MessageBufferPacker;
import org.msgpack.core.MessagePack;
import org.msgpack.core.MessagePackException;
import org.msgpack.core.MessagePacker;
import org.msgpack.core.MessageUnpacker;

/** The five elements of a record, and their encoding (section 3 of PROTOCOL.md). A ttl of 0 means none. */
@SuppressWarnings("ArrayRecordComponent") // Contents are never compared.
record Content(
        byte @Nullable [] key,
        List<Header> headers,
        byte @Nullable [] body,
        long ttlMillis,
        @Nullable Instant eventTime) {
    static final Content EMPTY = new Content(null, List.of(), null, 0, null);

    /** Covers the array and length prefixes, the ttl and the event time. */
    private static final int OVERHEAD_BYTES = 40;

    Content withHeaders(List<Header> replacement) {
        return new Content(key, replacement, body, ttlMillis, eventTime);
    }

    byte[] encode() {
        int expectedBytes = OVERHEAD_BYTES + length(key) + length(body);
        for (Header header : headers) {
            expectedBytes += 10 + header.name().length() + length(header.value());
        }

        try (MessageBufferPacker packer = Msgpack.newPacker(expectedBytes)) {
            packer.packArrayHeader(eventTime == null ? 4 : 5);
            Msgpack.pack(packer, key);
            packHeaders(packer);
            Msgpack.pack(packer, body);
            Msgpack.pack(packer, ttlMillis == 0 ? null : Long.valueOf(ttlMillis));
            if (eventTime != null) {
                packer.packLong(eventTime.toEpochMilli());
            }
            return packer.toByteArray();
        } catch (IOException e) {
            throw new UncheckedIOException("writing to memory has failed", e);
        }
    }

    private void packHeaders(MessagePacker packer) throws IOException {
        if (headers.isEmpty()) {
            packer.packNil();
            return;
        }

        packer.packArrayHeader(2 * headers.size());
        for (Header header : headers) {
            Msgpack.pack(packer, header.name());
            Msgpack.pack(packer, header.value());
        }
    }

    /** Decodes a plain or compressed blob of exactly {@code count} records. */
    static List<Content> decode(byte[] blob, int count) {
        try {
            byte[] plain = Compressor.decompress(blob);
            MessageUnpacker unpacker = MessagePack.newDefaultUnpacker(plain);
            List<Content> records = new ArrayList<>(Math.min(count, plain.length));
            while (records.size() < count) {
                records.add(unpack(unpacker, plain.length));
            }

            if (unpacker.hasNext()) {
                throw new ProtocolException("a blob has more than its " + count + " records");
            }
            return records;
        } catch (IOException | MessagePackException e) {
            throw new WaxwingException(ErrorCode.MALFORMED, "the broker sent invalid records: " + e, e);
        }
    }

    private static Content unpack(MessageUnpacker unpacker, int blobBytes) throws IOException {
        int elements = unpacker.unpackArrayHeader();
        if (elements < 4) {
            throw new ProtocolException("a record has only " + elements + " elements");
        }

        byte[] key = Msgpack.unpackBytes(unpacker, blobBytes);
        List<Header> headers = unpacker.tryUnpackNil() ? List.of() : unpackHeaders(unpacker, blobBytes);
        byte[] body = Msgpack.unpackBytes(unpacker, blobBytes);
        long ttlMillis = unpacker.tryUnpackNil() ? 0 : unpacker.unpackLong();
        Instant eventTime =
                elements == 4 || unpacker.tryUnpackNil() ? null : Instant.ofEpochMilli(unpacker.unpackLong());

        // A later protocol revision may add elements.
        unpacker.skipValue(Math.max(elements - 5, 0));
        return new Content(key, headers, body, ttlMillis, eventTime);
    }

    private static List<Header> unpackHeaders(MessageUnpacker unpacker, int blobBytes) throws IOException {
        int elements = unpacker.unpackArrayHeader();
        if (elements % 2 != 0) {
            throw new ProtocolException("a header has no value");
        }

        List<Header> headers = new ArrayList<>();
        for (int i = 0; i < elements; i += 2) {
            String name = Msgpack.unpackString(unpacker, blobBytes);
            headers.add(new Header(name, Msgpack.unpackBytes(unpacker, blobBytes)));
        }
        return Collections.unmodifiableList(headers);
    }

    private static int length(byte @Nullable [] bytes) {
        return bytes == null ? 0 : bytes.length;
    }
}
