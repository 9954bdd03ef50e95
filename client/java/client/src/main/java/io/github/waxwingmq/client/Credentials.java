package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.waxwingmq.client.internal.BrokerVerifier;
import io.github.waxwingmq.client.internal.Certificates;
import io.github.waxwingmq.client.internal.Pem;
import io.github.waxwingmq.client.internal.Sha256;
import io.github.waxwingmq.client.internal.TlsContexts;
import java.io.ByteArrayOutputStream;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.HexFormat;
import java.util.List;
import javax.net.ssl.SSLContext;

/** One consistent set of certificate, key and roots. It is immutable. */
final class Credentials {
    final String chainPem;
    final String rootsPem;
    final List<X509Certificate> chain;
    final List<X509Certificate> roots;
    private final PrivateKey key;
    private final String trustDomain;

    /** A TLS session stands in for the key and for the checks of the broker, so this covers all their inputs. */
    private final String sessionId;

    /** {@code trustDomain} is the configured one. If it is "", the brokers must be in the certificate's own. */
    Credentials(String chainPem, PrivateKey key, String rootsPem, String trustDomain) throws GeneralSecurityException {
        this.chainPem = chainPem;
        this.rootsPem = rootsPem;
        this.chain = Pem.certificates(chainPem);
        this.roots = Pem.certificates(rootsPem);
        this.key = key;
        this.trustDomain = trustDomain.isEmpty() ? Certificates.trustDomain(leaf()) : trustDomain;

        String texts = String.join("\0", chainPem, rootsPem, this.trustDomain, "");
        this.sessionId = HexFormat.of().formatHex(Sha256.of(texts.getBytes(UTF_8), key.getEncoded()));
    }

    X509Certificate leaf() {
        return chain.get(0);
    }

    Credentials withRoots(String otherRootsPem) {
        try {
            return otherRootsPem.equals(rootsPem) ? this : new Credentials(chainPem, key, otherRootsPem, trustDomain);
        } catch (GeneralSecurityException e) {
            throw Settings.invalid("read the roots", e);
        }
    }

    boolean isSameAs(Credentials other) {
        return sessionId.equals(other.sessionId);
    }

    boolean hasIdentityOf(X509Certificate other) {
        try {
            return Certificates.uris(leaf()).equals(Certificates.uris(other));
        } catch (CertificateParsingException e) {
            return false;
        }
    }

    /** Returns a context that shares its sessions with all clients that have the same credentials. */
    SSLContext sessionContext(String serverName) throws GeneralSecurityException {
        return TlsContexts.shared(sessionId + " " + serverName, chain, key, verifier(serverName));
    }

    /** Returns a context that verifies the broker anew, because the response to a renewal changes the roots. */
    SSLContext renewalContext(String serverName) throws GeneralSecurityException {
        return TlsContexts.fresh(chain, key, verifier(serverName));
    }

    /** Returns the field {@code roots} of CERT_REQUEST. */
    byte[] rootKeyHashes() {
        ByteArrayOutputStream hashes = new ByteArrayOutputStream();
        roots.stream()
                .filter(Certificates::isFromWaxwing)
                .limit(32)
                .map(Certificates::keyHash)
                .forEach(hashes::writeBytes);
        return hashes.toByteArray();
    }

    private TlsContexts.Verifier verifier(String serverName) {
        return presented -> BrokerVerifier.verify(presented, roots, serverName, trustDomain);
    }
}
