package io.github.waxwingmq.client;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.waxwingmq.client.internal.Compressor;
import io.github.waxwingmq.client.internal.Json;
import io.github.waxwingmq.client.internal.Keys;
import io.github.waxwingmq.client.internal.Murmur2;
import io.github.waxwingmq.client.internal.PrivateKeys;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

/** Compares the encodings with the protocol's test vectors, and gives the decoders invalid input. */
class EncodingTest {
    private static final HexFormat HEX = HexFormat.of();

    private static List<Keys> vectors(String file) throws IOException {
        String list = Files.readString(Path.of("../../../protocol", file));

        // Some vectors have numbers beyond a long, which these tests do not read.
        List<Keys> vectors = Json.parseObject("{\"all\":" + list.replaceAll(": \\d{19,}", ": 0") + "}")
                .getMaps("all", keys -> keys);
        assertThat(vectors).isNotEmpty();
        return vectors;
    }

    private static byte @Nullable [] bytes(Keys keys, String key) {
        return keys.has(key) ? HEX.parseHex(keys.getString(key)) : null;
    }

    @Test
    void recordsMatchTheVectors() throws IOException {
        for (Keys vector : vectors("batch/testdata/records.json")) {
            Content decoded = Content.decode(bytes(vector, "bytes"), 1).get(0);

            assertThat(decoded.key()).isEqualTo(bytes(vector, "key"));
            assertThat(decoded.body()).isEqualTo(bytes(vector, "body"));
            assertThat(decoded.headers())
                    .isEqualTo(vector.getMaps(
                            "headers", header -> new Header(header.getString("name"), bytes(header, "value"))));
            assertThat(decoded.ttlMillis()).isEqualTo(vector.getLong("ttl_ms"));
            assertThat(decoded.encode()).as(vector.getString("name")).isEqualTo(bytes(vector, "bytes"));
        }
    }

    @Test
    void keysGoToThePartitionsOfTheVectors() throws IOException {
        for (Keys vector : vectors("topic/testdata/partition.json")) {
            assertThat(Murmur2.hash(bytes(vector, "key_hex")))
                    .isEqualTo(vector.getMap("partition_of").getLong("4294967295"));
        }
    }

    @Test
    void compressedBlobsMatchTheVectors() throws IOException {
        for (Keys vector : vectors("batch/testdata/compressed.json")) {
            assertThat(Compressor.decompress(bytes(vector, "blob"))).isEqualTo(bytes(vector, "records"));
        }
    }

    @Test
    void typicalFramesOfEveryKindAreDecodedOrIgnored() throws IOException {
        List<Keys> typical = vectors("testdata/frames.json").stream()
                .filter(vector -> vector.getString("name").endsWith(" typical"))
                .toList();
        assertThat(typical).hasSizeGreaterThan(100);

        for (Keys vector : typical) {
            byte[] frame = bytes(vector, "frame");
            assertThat(Frames.decode(Arrays.copyOfRange(frame, 4, frame.length)).id())
                    .as(vector.getString("name"))
                    .isEqualTo(vector.getLong("id"));
        }
    }

    @Test
    void aHighRatioIsPaddedAndRandomBytesStayPlain() throws IOException {
        byte[] zeros = new byte[1 << 20];
        byte[] compressed = new Compressor().compress(zeros);
        assertThat(compressed.length).isBetween(zeros.length / 32, zeros.length / 31);
        assertThat(Compressor.decompress(compressed)).isEqualTo(zeros);

        byte[] noise = new byte[1 << 16];
        new Random(1).nextBytes(noise);
        assertThat(new Compressor().compress(noise)).isSameAs(noise);
    }

    @Test
    void decompressionStopsAtTheDeclaredSizeAndTheLimits() {
        byte[] blob = new Compressor().compress(new byte[1 << 20]);
        for (int declared : new int[] {0, 1000, (1 << 20) + 1, 1 << 21, Integer.MAX_VALUE, -1}) {
            ByteBuffer.wrap(blob).putInt(2, declared);
            assertThatThrownBy(() -> Compressor.decompress(blob))
                    .as("a size of %d", declared)
                    .isInstanceOf(IOException.class);
        }
    }

    @Test
    void invalidFramesAreRefusedWithoutLargeAllocations() {
        List<String> bodies = List.of(
                "",
                "c1",
                "9204",
                "930601c67fffffff",
                "930601dd7fffffff",
                "930601db7fffffff",
                "930601a0",
                "9306010100",
                "930601" + "91".repeat(100_000));
        for (String body : bodies) {
            Fixtures.assertFails(WaxwingException.class, ErrorCode.MALFORMED, () -> Frames.decode(HEX.parseHex(body)));
        }
    }

    @Test
    void aBlobMustHaveExactlyItsRecords() {
        for (String blob : List.of("", "93c0c0c0", "94c0c0c67fffffffc0", "94c091a161c0c0", "94c0c0c0c094c0c0c0c0")) {
            Fixtures.assertFails(
                    WaxwingException.class, ErrorCode.MALFORMED, () -> Content.decode(HEX.parseHex(blob), 1));
        }

        Content fromTheFuture =
                Content.decode(HEX.parseHex("96c0c0c40161c0c09101"), 1).get(0);
        assertThat(fromTheFuture.body()).containsExactly('a');
    }

    @Test
    void keysAreReadInAllFormsThatOpensslWrites() throws GeneralSecurityException {
        // In these PKCS #8 encodings, the traditional form follows a prefix of a fixed length.
        record Form(String algorithm, int bits, String label, int prefixBytes) {}
        List<Form> forms = List.of(
                new Form("RSA", 2048, "RSA PRIVATE KEY", 26),
                new Form("RSA", 2048, "PRIVATE KEY", 0),
                new Form("EC", 256, "EC PRIVATE KEY", 28),
                new Form("EC", 384, "PRIVATE KEY", 0),
                new Form("Ed25519", 255, "PRIVATE KEY", 0));

        for (Form form : forms) {
            KeyPairGenerator generator = KeyPairGenerator.getInstance(form.algorithm());
            generator.initialize(form.bits());
            KeyPair pair = generator.generateKeyPair();

            byte[] der = pair.getPrivate().getEncoded();
            String base64 =
                    Base64.getMimeEncoder().encodeToString(Arrays.copyOfRange(der, form.prefixBytes(), der.length));
            String pem = "-----BEGIN %1$s-----\n%2$s\n-----END %1$s-----\n".formatted(form.label(), base64);

            assertThat(PrivateKeys.parseFor(pem, pair.getPublic()))
                    .as("%s", form)
                    .isPresent();
            assertThat(PrivateKeys.parseFor(pem, generator.generateKeyPair().getPublic()))
                    .as("%s", form)
                    .isEmpty();
        }
    }
}
