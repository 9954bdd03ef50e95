package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Msgpack;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.msgpack.core.MessageBufferPacker;

/**
 * A frame to send. The connection's writer encodes it outside the client's lock, so its fields must not change.
 *
 * @param recordBytes the uncompressed size of its records, which counts against the broker's window
 */
record Outbound(int kind, List<Object> fields, int recordBytes) {
    /** As the field {@code after}, it asks for a response that shows every acknowledged change. */
    static final long LINEARIZABLE = (1L << 53) - 1;

    static Outbound of(int kind, Object... fields) {
        return new Outbound(kind, List.of(fields), 0);
    }

    Outbound withRecordBytes(int bytes) {
        return new Outbound(kind, fields, bytes);
    }

    /** Returns the frame with its length prefix. */
    byte[] encode(long id) throws IOException {
        try (MessageBufferPacker packer = Msgpack.newPacker(256 + recordBytes)) {
            packer.writePayload(new byte[Integer.BYTES]);
            packer.packArrayHeader(2 + fields.size()).packInt(kind).packLong(id);
            for (Object field : fields) {
                Msgpack.pack(packer, field);
            }

            byte[] frame = packer.toByteArray();
            ByteBuffer.wrap(frame).putInt(frame.length - Integer.BYTES);
            return frame;
        }
    }
}
