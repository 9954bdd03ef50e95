package io.github.waxwingmq.client.internal;

import java.io.ByteArrayInputStream;
import java.security.GeneralSecurityException;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/** Reads and writes PEM text (RFC 7468). */
public final class Pem {
    private static final Pattern BLOCK =
            Pattern.compile("-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \\1-----\\R?", Pattern.DOTALL);
    private static final Pattern CERTIFICATE_EDGE = Pattern.compile("-----(BEGIN|END) CERTIFICATE-----");
    private static final String CERTIFICATE = "CERTIFICATE";

    private Pem() {}

    /** A block, with its original text. */
    record Block(String label, String base64, String text) {
        byte[] der() throws GeneralSecurityException {
            try {
                return Base64.getMimeDecoder().decode(base64);
            } catch (IllegalArgumentException e) {
                throw new GeneralSecurityException("the PEM block " + label + " is not valid base64", e);
            }
        }
    }

    /** Returns whether a setting holds PEM text instead of a file name. */
    public static boolean isPem(String setting) {
        return setting.contains("-----BEGIN");
    }

    static List<Block> blocks(String text) {
        return BLOCK.matcher(text)
                .results()
                .map(m -> new Block(m.group(1), m.group(2), m.group()))
                .toList();
    }

    /** Returns the certificates of a text. It fails if there is none, or if one is cut off. */
    public static List<X509Certificate> certificates(String text) throws GeneralSecurityException {
        List<X509Certificate> certificates = new ArrayList<>();
        for (Block block : blocks(text)) {
            if (block.label().equals(CERTIFICATE)) {
                certificates.add(parse(block));
            }
        }

        // A root that is skipped now would be missing from the file after the next renewal.
        if (CERTIFICATE_EDGE.matcher(text).results().count() != 2L * certificates.size()) {
            throw new CertificateException("a PEM certificate in it is incomplete; copy it again");
        }
        if (certificates.isEmpty()) {
            throw new CertificateException("it has no PEM certificate; convert a keystore, DER or UTF-16 to plain PEM");
        }
        return certificates;
    }

    /** Returns a text of roots without the retired ones, and with those that it lacks. All other text stays. */
    public static String withRoots(String text, List<X509Certificate> roots, Predicate<X509Certificate> isRetired)
            throws GeneralSecurityException {
        List<X509Certificate> missing = new ArrayList<>(roots);
        String kept = text;
        for (Block block : blocks(text)) {
            if (!block.label().equals(CERTIFICATE)) {
                continue;
            }

            X509Certificate present = parse(block);
            missing.remove(present);
            if (isRetired.test(present)) {
                kept = kept.replace(block.text(), "");
            }
        }

        StringBuilder result = new StringBuilder(kept);
        for (X509Certificate root : missing) {
            if (!result.isEmpty() && result.charAt(result.length() - 1) != '\n') {
                result.append('\n');
            }
            result.append(encode(CERTIFICATE, root.getEncoded()));
        }
        return result.toString();
    }

    static String encode(String label, byte[] der) {
        String base64 = Base64.getMimeEncoder(64, new byte[] {'\n'}).encodeToString(der);
        return "-----BEGIN " + label + "-----\n" + base64 + "\n-----END " + label + "-----\n";
    }

    private static X509Certificate parse(Block block) throws GeneralSecurityException {
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        return (X509Certificate) factory.generateCertificate(new ByteArrayInputStream(block.der()));
    }
}
