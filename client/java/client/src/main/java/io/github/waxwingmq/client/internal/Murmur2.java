package io.github.waxwingmq.client.internal;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/** The hash that maps keys to partitions, as in Kafka. */
public final class Murmur2 {
    private static final int SEED = 0x9747b28c;
    private static final int MULTIPLIER = 0x5bd1e995;

    private Murmur2() {}

    /** Returns the lower 31 bits of the hash. */
    public static int hash(byte[] key) {
        ByteBuffer words = ByteBuffer.wrap(key).order(ByteOrder.LITTLE_ENDIAN);
        int hash = SEED ^ key.length;
        while (words.remaining() >= Integer.BYTES) {
            int word = words.getInt() * MULTIPLIER;
            word ^= word >>> 24;
            hash = (hash * MULTIPLIER) ^ (word * MULTIPLIER);
        }

        if (words.hasRemaining()) {
            for (int shift = 0; words.hasRemaining(); shift += Byte.SIZE) {
                hash ^= Byte.toUnsignedInt(words.get()) << shift;
            }
            hash *= MULTIPLIER;
        }

        hash ^= hash >>> 13;
        hash *= MULTIPLIER;
        hash ^= hash >>> 15;
        return hash & Integer.MAX_VALUE;
    }
}
