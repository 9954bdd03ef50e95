package io.github.waxwingmq.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.ProtocolException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.msgpack.core.MessageBufferPacker;
import org.msgpack.core.MessageFormat;
import org.msgpack.core.MessagePack;
import org.msgpack.core.MessagePackException;
import org.msgpack.core.MessagePacker;
import org.msgpack.core.MessageUnpacker;

/** Converts between MessagePack and plain Java values. */
public final class Msgpack {
    /** The protocol's limit. A frame body is level 1. */
    private static final int DEPTH_MAX = 8;

    private Msgpack() {}

    /** Returns a packer whose first buffer fits the expected size. The default would take 8 KiB for each record. */
    public static MessageBufferPacker newPacker(int expectedBytes) {
        return MessagePack.DEFAULT_PACKER_CONFIG.withBufferSize(expectedBytes).newBufferPacker();
    }

    /** Writes a value. A {@link Supplier} is evaluated here, which lets a caller move work out of its lock. */
    public static void pack(MessagePacker packer, @Nullable Object value) throws IOException {
        if (value == null) {
            packer.packNil();
        } else if (value instanceof Long || value instanceof Integer) {
            packer.packLong(((Number) value).longValue());
        } else if (value instanceof byte[] bytes) {
            packer.packBinaryHeader(bytes.length).writePayload(bytes);
        } else if (value instanceof String text) {
            byte[] bytes = text.getBytes(UTF_8);
            packer.packRawStringHeader(bytes.length).writePayload(bytes);
        } else if (value instanceof Boolean flag) {
            packer.packBoolean(flag);
        } else if (value instanceof List<?> list) {
            packer.packArrayHeader(list.size());
            for (Object element : list) {
                pack(packer, element);
            }
        } else if (value instanceof Map<?, ?> map) {
            packer.packMapHeader(map.size());
            for (Map.Entry<?, ?> entry : map.entrySet()) {
                pack(packer, entry.getKey());
                pack(packer, entry.getValue());
            }
        } else if (value instanceof Supplier<?> supplier) {
            pack(packer, supplier.get());
        } else {
            throw new IllegalArgumentException("the protocol has no type for " + value.getClass());
        }
    }

    /**
     * Decodes one value into Long, Double, Boolean, String, byte[], Instant, List, Map or null. Each length is checked
     * against the input before memory is allocated for it.
     */
    public static @Nullable Object decode(byte[] input) throws IOException {
        try (MessageUnpacker unpacker = MessagePack.newDefaultUnpacker(input)) {
            Object value = unpack(unpacker, input.length, 1);
            if (unpacker.hasNext()) {
                throw new ProtocolException("bytes follow the MessagePack value");
            }
            return value;
        } catch (MessagePackException e) {
            throw new IOException("invalid MessagePack: " + e, e);
        }
    }

    /** Reads a bin or nil from an input of {@code inputBytes}. */
    public static byte @Nullable [] unpackBytes(MessageUnpacker unpacker, int inputBytes) throws IOException {
        if (unpacker.tryUnpackNil()) {
            return null;
        }
        return unpacker.readPayload(checkLength(unpacker.unpackBinaryHeader(), unpacker, inputBytes));
    }

    /** Reads a str from an input of {@code inputBytes}. */
    public static String unpackString(MessageUnpacker unpacker, int inputBytes) throws IOException {
        int length = checkLength(unpacker.unpackRawStringHeader(), unpacker, inputBytes);
        return new String(unpacker.readPayload(length), UTF_8);
    }

    private static @Nullable Object unpack(MessageUnpacker unpacker, int inputBytes, int depth) throws IOException {
        MessageFormat format = unpacker.getNextFormat();
        return switch (format.getValueType()) {
            case NIL, BINARY -> unpackBytes(unpacker, inputBytes);
            case BOOLEAN -> unpacker.unpackBoolean();
            case INTEGER -> Long.valueOf(unpackInteger(unpacker, format));
            case FLOAT -> Double.valueOf(unpacker.unpackDouble());
            case STRING -> unpackString(unpacker, inputBytes);
            case EXTENSION -> unpacker.unpackTimestamp();
            case ARRAY -> unpackList(unpacker, inputBytes, depth);
            case MAP -> unpackMap(unpacker, inputBytes, depth);
        };
    }

    /** A u64 above 2^63-1 keeps its bits, as in Java's own unsigned arithmetic. */
    private static long unpackInteger(MessageUnpacker unpacker, MessageFormat format) throws IOException {
        return format == MessageFormat.UINT64 ? unpacker.unpackBigInteger().longValue() : unpacker.unpackLong();
    }

    private static List<@Nullable Object> unpackList(MessageUnpacker unpacker, int inputBytes, int depth)
            throws IOException {
        checkDepth(depth);
        int size = checkLength(unpacker.unpackArrayHeader(), unpacker, inputBytes);

        List<@Nullable Object> list = new ArrayList<>(Math.min(size, 1024));
        for (int i = 0; i < size; i++) {
            list.add(unpack(unpacker, inputBytes, depth + 1));
        }
        return list;
    }

    private static Map<String, @Nullable Object> unpackMap(MessageUnpacker unpacker, int inputBytes, int depth)
            throws IOException {
        checkDepth(depth);
        int size = unpacker.unpackMapHeader();

        Map<String, @Nullable Object> map = new HashMap<>();
        for (int i = 0; i < size; i++) {
            String key = unpackString(unpacker, inputBytes);
            map.put(key, unpack(unpacker, inputBytes, depth + 1));
        }
        return map;
    }

    private static void checkDepth(int depth) throws ProtocolException {
        if (depth > DEPTH_MAX) {
            throw new ProtocolException("MessagePack values are nested more than " + DEPTH_MAX + " deep");
        }
    }

    private static int checkLength(int length, MessageUnpacker unpacker, int inputBytes) throws ProtocolException {
        if (length > inputBytes - unpacker.getTotalReadBytes()) {
            throw new ProtocolException("a MessagePack length of " + length + " exceeds the remaining input");
        }
        return length;
    }
}
