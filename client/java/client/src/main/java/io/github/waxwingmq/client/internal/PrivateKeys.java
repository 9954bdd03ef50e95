package io.github.waxwingmq.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigInteger;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.SignatureException;
import java.security.interfaces.ECPrivateKey;
import java.security.spec.ECGenParameterSpec;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.X509EncodedKeySpec;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Optional;

/** Reads and creates private keys, and their certificate signing requests. */
public final class PrivateKeys {
    private static final String PKCS8 = "PRIVATE KEY";
    private static final String ECDSA = "SHA256withECDSA";
    private static final int P256_SCALAR_BYTES = 32;
    private static final int P256_POINT_BYTES = 65;

    /** The AlgorithmIdentifier of id-ecPublicKey with prime256v1. */
    private static final byte[] P256 = HexFormat.of().parseHex("301306072a8648ce3d020106082a8648ce3d030107");

    private static final byte[] ECDSA_WITH_SHA256 = HexFormat.of().parseHex("2a8648ce3d040302");

    private PrivateKeys() {}

    /**
     * Returns the key in a PEM text if it belongs to {@code publicKey}. It reads PKCS #8, and the SEC 1 and PKCS #1
     * forms that openssl and cert-manager write.
     */
    public static Optional<PrivateKey> parseFor(String pem, PublicKey publicKey) throws GeneralSecurityException {
        Pem.Block block = keyBlock(pem);
        byte[] pkcs8 = block.label().equals(PKCS8) ? block.der() : toPkcs8(Der.algorithmOf(publicKey), block.der());

        KeyFactory factory = KeyFactory.getInstance(publicKey.getAlgorithm());
        try {
            PrivateKey key = factory.generatePrivate(new PKCS8EncodedKeySpec(pkcs8));
            return isPair(key, publicKey) ? Optional.of(key) : Optional.empty();
        } catch (InvalidKeySpecException | SignatureException e) {
            return Optional.empty(); // It has another algorithm or size than the certificate's key.
        }
    }

    /** Creates a P-256 key. Unlike the JDK's encoding, the text includes the public key, so a renewal can reuse it. */
    public static String generate() throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance("EC");
        generator.initialize(new ECGenParameterSpec("secp256r1"));
        KeyPair pair = generator.generateKeyPair();

        BigInteger secret = ((ECPrivateKey) pair.getPrivate()).getS();
        byte[] scalar = lastBytes(secret.setBit(P256_SCALAR_BYTES * Byte.SIZE).toByteArray(), P256_SCALAR_BYTES);
        byte[] point = lastBytes(pair.getPublic().getEncoded(), P256_POINT_BYTES);

        byte[] sec1 = Der.element(
                Der.SEQUENCE,
                Der.smallInteger(1),
                Der.element(Der.OCTET_STRING, scalar),
                Der.element(Der.CONTEXT_1, Der.bitString(point)));
        return Pem.encode(PKCS8, toPkcs8(P256, sec1));
    }

    /** Returns a signing request (RFC 2986) for a key from {@link #generate}. Brokers use only its public key. */
    public static byte[] signingRequest(String pem) throws GeneralSecurityException {
        byte[] point = lastBytes(keyBlock(pem).der(), P256_POINT_BYTES);
        byte[] keyInfo = Der.element(Der.SEQUENCE, P256, Der.bitString(point));
        PublicKey publicKey = KeyFactory.getInstance("EC").generatePublic(new X509EncodedKeySpec(keyInfo));
        PrivateKey key = parseFor(pem, publicKey)
                .orElseThrow(() -> new GeneralSecurityException("the private key does not include its public key"));

        byte[] subject = Der.element(Der.SEQUENCE);
        byte[] attributes = Der.element(Der.CONTEXT_0);
        byte[] request = Der.element(Der.SEQUENCE, Der.smallInteger(0), subject, keyInfo, attributes);
        byte[] algorithm = Der.element(Der.SEQUENCE, Der.element(Der.OBJECT_IDENTIFIER, ECDSA_WITH_SHA256));
        return Der.element(Der.SEQUENCE, request, algorithm, Der.bitString(sign(ECDSA, key, request)));
    }

    private static Pem.Block keyBlock(String pem) throws GeneralSecurityException {
        for (Pem.Block block : Pem.blocks(pem)) {
            if (!block.label().endsWith(PKCS8)) {
                continue;
            }
            if (block.label().startsWith("ENCRYPTED") || block.base64().contains("Proc-Type")) {
                throw new GeneralSecurityException("the private key is encrypted; decrypt it with 'openssl pkey'");
            }
            return block;
        }
        throw new GeneralSecurityException("it has no PEM private key");
    }

    private static byte[] toPkcs8(byte[] algorithm, byte[] key) {
        return Der.element(Der.SEQUENCE, Der.smallInteger(0), algorithm, Der.element(Der.OCTET_STRING, key));
    }

    private static boolean isPair(PrivateKey key, PublicKey publicKey) throws GeneralSecurityException {
        String algorithm = switch (key.getAlgorithm()) {
            case "EC" -> ECDSA;
            case "RSA" -> "SHA256withRSA";
            default -> key.getAlgorithm();
        };
        byte[] probe = "waxwing key check".getBytes(UTF_8);

        Signature verifier = Signature.getInstance(algorithm);
        verifier.initVerify(publicKey);
        verifier.update(probe);
        return verifier.verify(sign(algorithm, key, probe));
    }

    private static byte[] sign(String algorithm, PrivateKey key, byte[] content) throws GeneralSecurityException {
        Signature signer = Signature.getInstance(algorithm);
        signer.initSign(key);
        signer.update(content);
        return signer.sign();
    }

    private static byte[] lastBytes(byte[] bytes, int count) {
        return Arrays.copyOfRange(bytes, Math.max(bytes.length - count, 0), bytes.length);
    }
}
