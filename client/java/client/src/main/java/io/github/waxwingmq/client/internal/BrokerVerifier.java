package io.github.waxwingmq.client.internal;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.security.GeneralSecurityException;
import java.security.cert.CertPathBuilder;
import java.security.cert.CertStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CollectionCertStoreParameters;
import java.security.cert.PKIXBuilderParameters;
import java.security.cert.PKIXCertPathBuilderResult;
import java.security.cert.TrustAnchor;
import java.security.cert.X509CertSelector;
import java.security.cert.X509Certificate;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Date;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** Checks a broker's chain, key usage, host name, role and trust domain; see docs/reference/security.md. */
public final class BrokerVerifier {
    private static final Pattern BROKER_ID = Pattern.compile("spiffe://([a-z0-9._-]+)/broker/(?!\\.\\.?$)[\\w.-]+");
    private static final Pattern IP_LITERAL = Pattern.compile("\\d{1,3}(\\.\\d{1,3}){3}|[0-9a-fA-F.]*:[0-9a-fA-F:.]*");
    private static final String SERVER_AUTH = "1.3.6.1.5.5.7.3.1";
    private static final String ANY_USAGE = "2.5.29.37.0";
    private static final String NAME_CONSTRAINTS = "2.5.29.30";
    private static final String COMMON_NAME_PREFIX = "cn:";

    private BrokerVerifier() {}

    /** Returns whether a server name is a DNS name, and so may be sent as SNI. */
    public static boolean isHostName(String serverName) {
        return !serverName.startsWith(COMMON_NAME_PREFIX)
                && !IP_LITERAL.matcher(serverName).matches();
    }

    /**
     * Returns the verified chain, from the leaf to the root.
     *
     * @param trustDomain the brokers' trust domain, or "" if it is not known
     */
    public static List<X509Certificate> verify(
            List<X509Certificate> presented, List<X509Certificate> roots, String serverName, String trustDomain)
            throws CertificateException {
        X509Certificate leaf = presented.get(0);
        List<X509Certificate> chain = buildChain(presented, roots, Instant.now());

        List<String> usages = leaf.getExtendedKeyUsage();
        if (usages != null && !usages.contains(SERVER_AUTH) && !usages.contains(ANY_USAGE)) {
            throw new CertificateException("the server's certificate lacks the extended key usage serverAuth");
        }
        if (leaf.getBasicConstraints() >= 0) {
            throw new CertificateException("the server's certificate is that of a CA");
        }
        if (!hasName(leaf, serverName)) {
            throw new CertificateException("the server's certificate is not valid for the name " + serverName);
        }

        checkRootConstraints(chain.get(chain.size() - 1), leaf);

        String domain = checkRole(leaf, trustDomain);
        if (!domain.isEmpty()) {
            checkIssuers(chain.subList(1, chain.size()), domain);
        }
        return chain;
    }

    /** Returns a chain from the first presented certificate to a root, in which all are valid at the given time. */
    public static List<X509Certificate> buildChain(
            List<X509Certificate> presented, List<X509Certificate> roots, Instant time) throws CertificateException {
        X509Certificate leaf = presented.get(0);
        if (!Certificates.isValidAt(leaf, time)) {
            throw new CertificateException("the certificate is valid only from " + Certificates.notBefore(leaf) + " to "
                    + Certificates.notAfter(leaf));
        }

        // PKIX does not check the validity of a trust anchor.
        Set<TrustAnchor> anchors = roots.stream()
                .filter(root -> Certificates.isValidAt(root, time))
                .map(root -> new TrustAnchor(root, null))
                .collect(Collectors.toSet());
        X509CertSelector target = new X509CertSelector();
        target.setCertificate(leaf);

        PKIXCertPathBuilderResult result;
        try {
            PKIXBuilderParameters parameters = new PKIXBuilderParameters(anchors, target);
            parameters.setDate(Date.from(time));
            parameters.setRevocationEnabled(false); // Brokers enforce revocations.
            parameters.addCertStore(CertStore.getInstance("Collection", new CollectionCertStoreParameters(presented)));
            result = (PKIXCertPathBuilderResult)
                    CertPathBuilder.getInstance("PKIX").build(parameters);
        } catch (GeneralSecurityException e) {
            throw new CertificateException(
                    "the certificate from " + leaf.getIssuerX500Principal() + " has no valid chain to a trusted CA", e);
        }

        List<X509Certificate> chain = new ArrayList<>();
        for (Certificate link : result.getCertPath().getCertificates()) {
            X509Certificate certificate = (X509Certificate) link;
            if (certificate.getSigAlgName().startsWith("SHA1")) {
                throw new CertificateException("a certificate of the chain is signed with SHA-1");
            }
            chain.add(certificate);
        }

        chain.add(result.getTrustAnchor().getTrustedCert());
        return chain;
    }

    /** PKIX ignores the name constraints of a trust anchor. */
    private static void checkRootConstraints(X509Certificate root, X509Certificate leaf) throws CertificateException {
        byte[] extension = root.getExtensionValue(NAME_CONSTRAINTS);
        if (extension == null) {
            return;
        }

        X509CertSelector permitted = new X509CertSelector();
        try {
            permitted.setNameConstraints(Der.contentOf(extension));
        } catch (IOException e) {
            throw new CertificateException("cannot read the name constraints of " + root.getSubjectX500Principal(), e);
        }

        if (!permitted.match(leaf)) {
            throw new CertificateException(
                    "the server's certificate violates the name constraints of " + root.getSubjectX500Principal());
        }
    }

    /** Refuses a SPIFFE ID that is not a broker's. Returns the trust domain that the CAs must be allowed to certify. */
    private static String checkRole(X509Certificate leaf, String trustDomain) throws CertificateException {
        List<String> uris = Certificates.uris(leaf);
        if (uris.stream().noneMatch(uri -> uri.toLowerCase(Locale.ROOT).contains("spiffe"))) {
            return trustDomain;
        }

        Matcher id = BROKER_ID.matcher(uris.get(0));
        if (uris.size() == 1 && id.matches() && (trustDomain.isEmpty() || trustDomain.equals(id.group(1)))) {
            return id.group(1);
        }

        String domain = trustDomain.isEmpty() ? "TRUST-DOMAIN" : trustDomain;
        throw new CertificateException("the server's certificate is for " + String.join(" and ", uris)
                + ", not for spiffe://" + domain + "/broker/NODE");
    }

    private static void checkIssuers(List<X509Certificate> issuers, String domain) throws CertificateException {
        String own = "spiffe://" + domain;
        for (X509Certificate issuer : issuers) {
            for (String unit : Certificates.subjectValues(issuer, "OU")) {
                if (unit.startsWith("spiffe://") && !unit.equals(own)) {
                    throw new CertificateException(
                            "the server must be in " + own + ", but its CA certifies only " + unit);
                }
            }
        }
    }

    /** JSSE's own check would also accept the host as the common name, which a CA may not have verified. */
    private static boolean hasName(X509Certificate leaf, String serverName) throws CertificateException {
        if (serverName.startsWith(COMMON_NAME_PREFIX)) {
            return hasOnlyCommonName(leaf, serverName.substring(COMMON_NAME_PREFIX.length()));
        }
        if (!isHostName(serverName)) {
            return Certificates.alternativeNames(leaf, Certificates.IP_ADDRESS).contains(canonicalAddress(serverName));
        }

        String host = serverName.replaceFirst("\\.$", "");
        String wildcard = host.replaceFirst("^[^.]+\\.", "*.");
        return Certificates.alternativeNames(leaf, Certificates.DNS_NAME).stream()
                .anyMatch(name -> name.equalsIgnoreCase(host) || name.equalsIgnoreCase(wildcard));
    }

    private static String canonicalAddress(String literal) throws CertificateException {
        try {
            return InetAddress.getByName(literal).getHostAddress();
        } catch (UnknownHostException e) {
            throw new CertificateException("the server name " + literal + " is not a valid IP address", e);
        }
    }

    private static boolean hasOnlyCommonName(X509Certificate leaf, String pattern) throws CertificateException {
        List<String> names = Certificates.subjectValues(leaf, "CN");
        if (leaf.getSubjectAlternativeNames() != null || names.size() != 1) {
            return false;
        }

        String name = names.get(0);
        if (!pattern.startsWith("*")) {
            return !name.isEmpty() && name.equals(pattern);
        }

        String suffix = pattern.substring(1);
        return !suffix.isEmpty() && name.length() > suffix.length() && name.endsWith(suffix);
    }
}
