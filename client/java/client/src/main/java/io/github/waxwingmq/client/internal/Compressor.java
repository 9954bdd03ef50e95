package io.github.waxwingmq.client.internal;

import com.github.luben.zstd.Zstd;
import com.github.luben.zstd.ZstdException;
import com.github.luben.zstd.util.Native;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Compresses one topic's batches, and decompresses any. Section 3 of PROTOCOL.md has the format. */
public final class Compressor {
    private static final Logger LOG = LoggerFactory.getLogger(Compressor.class);

    private static final byte TAG = (byte) 0xc1;
    private static final byte CODEC_ZSTD = 1;
    private static final int HEADER_BYTES = 6;
    private static final int SKIPPABLE_FRAME_MAGIC = 0x184d2a50;
    private static final int SKIPPABLE_HEADER_BYTES = 8;
    private static final int RATIO_MAX = 32;
    private static final int PLAIN_BYTES_MAX = 16 << 20;

    /** Compressing a smaller batch costs more than it saves. */
    private static final int PLAIN_BYTES_MIN = 4 << 10;

    private static final int SKIP_MAX = 127;
    private static final int FASTEST_LEVEL = 1;
    private static final boolean AVAILABLE = loadNativeLibrary();

    // Guarded by this. Incompressible data makes the compressor skip more and more batches.
    private int skipAfterFailure;
    private int skipsLeft;

    /** Returns false if zstd's native library cannot be loaded. The client then does not offer the feature. */
    public static boolean isAvailable() {
        return AVAILABLE;
    }

    private static boolean loadNativeLibrary() {
        try {
            Native.load();
            return true;
        } catch (LinkageError e) {
            LOG.warn(
                    "records stay uncompressed, because zstd cannot be loaded; is java.io.tmpdir writable? {}",
                    e.toString());
            return false;
        }
    }

    /** Returns the compressed blob if that saves at least a fifth, and otherwise the plain one. */
    public synchronized byte[] compress(byte[] plain) {
        if (plain.length < PLAIN_BYTES_MIN) {
            return plain;
        }
        if (skipsLeft > 0) {
            skipsLeft--;
            return plain;
        }

        byte[] frame = Zstd.compress(plain, FASTEST_LEVEL);
        if (HEADER_BYTES + frame.length > plain.length - plain.length / 5) {
            skipAfterFailure = Math.min(2 * skipAfterFailure + 1, SKIP_MAX);
            skipsLeft = skipAfterFailure;
            return plain;
        }
        skipAfterFailure = 0;

        // Readers refuse a higher ratio, so a frame that decoders skip makes up the difference.
        int missing = plain.length / RATIO_MAX + 1 - HEADER_BYTES - frame.length;
        int padding = missing > 0 ? SKIPPABLE_HEADER_BYTES + missing : 0;

        ByteBuffer blob = ByteBuffer.allocate(HEADER_BYTES + frame.length + padding);
        blob.put(TAG).put(CODEC_ZSTD).putInt(plain.length).put(frame);
        if (padding > 0) {
            blob.order(ByteOrder.LITTLE_ENDIAN).putInt(SKIPPABLE_FRAME_MAGIC).putInt(missing);
        }
        return blob.array();
    }

    /** Returns the plain form of any blob. It never allocates more than the protocol's limits allow. */
    public static byte[] decompress(byte[] blob) throws IOException {
        if (blob.length == 0 || blob[0] != TAG) {
            return blob;
        }
        if (blob.length < HEADER_BYTES || blob[1] != CODEC_ZSTD) {
            throw new ProtocolException("a compressed blob is truncated or has an unknown codec");
        }

        long size = Integer.toUnsignedLong(ByteBuffer.wrap(blob).getInt(2));
        if (size == 0 || size > Math.min((long) blob.length * RATIO_MAX, PLAIN_BYTES_MAX)) {
            throw new ProtocolException("a compressed blob of " + blob.length + " bytes declares " + size + " bytes");
        }

        byte[] plain = new byte[(int) size];
        long written;
        try {
            written = Zstd.decompressByteArray(plain, 0, plain.length, blob, HEADER_BYTES, blob.length - HEADER_BYTES);
        } catch (ZstdException e) {
            throw new IOException("a compressed blob is corrupt: " + e.getMessage(), e);
        }

        if (written != size) {
            throw new ProtocolException("a compressed blob has " + written + " bytes, but declares " + size);
        }
        return plain;
    }
}
