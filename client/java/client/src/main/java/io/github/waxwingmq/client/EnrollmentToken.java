package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Sha256;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A one-time token from {@code waxwing token create}: a secret, and the hash of the brokers' root. */
final class EnrollmentToken {
    static final int SECRET_BYTES = 32;

    private static final Pattern FORMAT = Pattern.compile("wxt1_([\\w-]{86})");

    private final byte[] secret;
    private final byte[] rootHash;

    /** The error does not repeat the text, because that is a secret. */
    EnrollmentToken(String text) {
        Matcher token = FORMAT.matcher(text.strip());
        if (!token.matches()) {
            throw Settings.invalid(
                    "the enrollment token is incomplete; copy the whole line from 'waxwing token create'");
        }

        byte[] bytes = Base64.getUrlDecoder().decode(token.group(1));
        this.secret = Arrays.copyOf(bytes, SECRET_BYTES);
        this.rootHash = Arrays.copyOfRange(bytes, SECRET_BYTES, bytes.length);
    }

    byte[] secret() {
        return secret;
    }

    X509Certificate findRoot(List<X509Certificate> certificates) throws CertificateException {
        for (X509Certificate certificate : certificates) {
            if (Arrays.equals(Sha256.of(certificate.getEncoded()), rootHash)) {
                return certificate;
            }
        }
        throw new CertificateException("the root certificate that the enrollment token names is not there");
    }
}
