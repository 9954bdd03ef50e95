package io.github.waxwingmq.client.internal;

import java.io.ByteArrayOutputStream;
import java.security.PublicKey;
import java.util.Arrays;

/** The part of DER that keys, signing requests and extensions need. The JDK has no public API for it. */
final class Der {
    static final int INTEGER = 0x02;
    static final int BIT_STRING = 0x03;
    static final int OCTET_STRING = 0x04;
    static final int OBJECT_IDENTIFIER = 0x06;
    static final int SEQUENCE = 0x30;
    static final int CONTEXT_0 = 0xa0;
    static final int CONTEXT_1 = 0xa1;

    private static final int LONG_FORM = 0x80;

    private Der() {}

    /** Encodes an element whose content is the concatenated parts. */
    static byte[] element(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(tag);

        if (length < LONG_FORM) {
            out.write(length);
        } else {
            int lengthBytes = Integer.BYTES - Integer.numberOfLeadingZeros(length) / Byte.SIZE;
            out.write(LONG_FORM | lengthBytes);
            for (int i = lengthBytes - 1; i >= 0; i--) {
                out.write(length >>> (i * Byte.SIZE));
            }
        }

        for (byte[] part : parts) {
            out.writeBytes(part);
        }
        return out.toByteArray();
    }

    static byte[] smallInteger(int value) {
        return element(INTEGER, new byte[] {(byte) value});
    }

    static byte[] bitString(byte[] bytes) {
        byte[] unusedBits = {0};
        return element(BIT_STRING, unusedBits, bytes);
    }

    /** Returns the AlgorithmIdentifier of a public key, which is the first element of its SubjectPublicKeyInfo. */
    static byte[] algorithmOf(PublicKey key) {
        byte[] fields = contentOf(key.getEncoded());

        // The identifiers of all supported algorithms are short enough for one length byte.
        return Arrays.copyOf(fields, 2 + Byte.toUnsignedInt(fields[1]));
    }

    /** Removes the tag and the length from an element that the JDK has encoded. */
    static byte[] contentOf(byte[] element) {
        int length = Byte.toUnsignedInt(element[1]);
        int start = 2 + (length < LONG_FORM ? 0 : length - LONG_FORM);
        return Arrays.copyOfRange(element, start, element.length);
    }
}
