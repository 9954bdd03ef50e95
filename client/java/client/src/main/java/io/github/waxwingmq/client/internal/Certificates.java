package io.github.waxwingmq.client.internal;

import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.naming.NamingException;
import javax.naming.directory.Attribute;
import javax.naming.ldap.LdapName;
import javax.naming.ldap.Rdn;

/** Reads the names and the lifetime of certificates. */
public final class Certificates {
    static final int DNS_NAME = 2;
    static final int URI_NAME = 6;
    static final int IP_ADDRESS = 7;

    private static final Pattern SPIFFE_ID = Pattern.compile("spiffe://([^/]+).*");

    /** Waxwing's CA starts a certificate this much early, to allow for clock skew. */
    private static final Duration BACKDATE = Duration.ofMinutes(5);

    private Certificates() {}

    /** Returns the URI names, which include any SPIFFE ID. */
    public static List<String> uris(X509Certificate certificate) throws CertificateParsingException {
        return alternativeNames(certificate, URI_NAME);
    }

    /** Returns the trust domain of the SPIFFE ID, or "" without one. */
    public static String trustDomain(X509Certificate certificate) throws CertificateParsingException {
        for (String uri : uris(certificate)) {
            Matcher id = SPIFFE_ID.matcher(uri);
            if (id.matches()) {
                return id.group(1);
            }
        }
        return "";
    }

    /** Returns whether the serial number is from Waxwing's CA: 20 bytes that begin with "wxl1". */
    public static boolean isFromWaxwing(X509Certificate certificate) {
        String serial = certificate.getSerialNumber().toString(16);
        return serial.length() == 40 && serial.startsWith("77786c31");
    }

    public static Instant notBefore(X509Certificate certificate) {
        return certificate.getNotBefore().toInstant();
    }

    public static Instant notAfter(X509Certificate certificate) {
        return certificate.getNotAfter().toInstant();
    }

    public static boolean isValidAt(X509Certificate certificate, Instant time) {
        return !time.isBefore(notBefore(certificate)) && !time.isAfter(notAfter(certificate));
    }

    /** Returns for how long a certificate was issued. */
    public static Duration lifetime(X509Certificate certificate) {
        Duration period = Duration.between(notBefore(certificate), notAfter(certificate));
        return isFromWaxwing(certificate) ? period.minus(BACKDATE) : period;
    }

    /** Returns the SHA-256 of the public key. */
    public static byte[] keyHash(X509Certificate certificate) {
        return Sha256.of(certificate.getPublicKey().getEncoded());
    }

    static List<String> alternativeNames(X509Certificate certificate, int type) throws CertificateParsingException {
        Collection<List<?>> names = certificate.getSubjectAlternativeNames();
        if (names == null) {
            return List.of();
        }
        return names.stream()
                .filter(name -> name.get(0).equals(type))
                .map(name -> (String) name.get(1))
                .toList();
    }

    /** Returns all values of a subject attribute, such as "OU". */
    static List<String> subjectValues(X509Certificate certificate, String type) throws CertificateParsingException {
        List<String> values = new ArrayList<>();
        try {
            for (Rdn name : new LdapName(certificate.getSubjectX500Principal().getName()).getRdns()) {
                // Go puts repeated attributes into one RDN.
                Attribute attribute = name.toAttributes().get(type);
                for (int i = 0; attribute != null && i < attribute.size(); i++) {
                    values.add(String.valueOf(attribute.get(i)));
                }
            }
        } catch (NamingException e) {
            throw new CertificateParsingException("cannot read the certificate's subject", e);
        }
        return values;
    }
}
