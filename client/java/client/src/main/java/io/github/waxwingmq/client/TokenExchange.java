package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.CertificateFiles;
import io.github.waxwingmq.client.internal.Certificates;
import io.github.waxwingmq.client.internal.Pem;
import io.github.waxwingmq.client.internal.PrivateKeys;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Exchanges an OIDC token for certificates, which stay in memory. */
final class TokenExchange implements CredentialSource, Renewal {
    private static final Pattern JWT = Pattern.compile("[\\w=-]+\\.[\\w=-]+\\.[\\w=-]*");

    private final Settings settings;
    private final Path tokenFile;
    private final Issuer issuer;
    private volatile @Nullable Held held;

    /**
     * The result of an exchange.
     *
     * @param configuredRoots the CA file's text at that time; the credentials also trust the roots from the broker
     */
    private record Held(Credentials credentials, String configuredRoots, long receivedNanos, Instant received) {
        /** The monotonic clock stops while the machine sleeps, and the wall clock may be set back. */
        Duration age() {
            Duration elapsed = Duration.ofNanos(System.nanoTime() - receivedNanos);
            return Collections.max(List.of(elapsed, Duration.between(received, Instant.now())));
        }

        Held withRoots(String rootsPem, String configured) {
            return new Held(credentials.withRoots(rootsPem), configured, receivedNanos, received);
        }
    }

    TokenExchange(Settings settings, Issuer issuer) {
        this.settings = settings;
        this.tokenFile = requireNonNull(settings.tokenFile());
        this.issuer = issuer;
    }

    @Override
    public Credentials load() {
        return requireNonNull(held, "the exchange comes before the first connection")
                .credentials();
    }

    @Override
    public Need need() {
        Held present = held;
        if (present == null) {
            return Need.URGENT;
        }

        Duration lifetime = Certificates.lifetime(present.credentials().leaf());
        Duration left = lifetime.minus(present.age());
        if (left.isNegative()) {
            return Need.URGENT;
        }
        return left.compareTo(lifetime.dividedBy(3)) > 0 ? Need.NONE : Need.DUE;
    }

    @Override
    public void replace() {
        String configured = reloadRoots();
        Held present = held;
        try {
            List<X509Certificate> trusted =
                    present == null ? Pem.certificates(configured) : present.credentials().roots;
            String keyPem = PrivateKeys.generate();
            Frames.Issued response = issuer.exchange(readToken(), PrivateKeys.signingRequest(keyPem), trusted);

            PrivateKey key = PrivateKeys.parseFor(
                            keyPem, Pem.certificates(response.chain()).get(0).getPublicKey())
                    .orElseThrow(() -> new CertificateException("the broker issued a certificate for another key"));

            // An admin may retire the old root before the platform has updated the CA file.
            List<X509Certificate> offered = response.roots().isEmpty() ? trusted : Pem.certificates(response.roots());
            String roots = Pem.withRoots(configured, offered, root -> false);
            held = new Held(
                    new Credentials(response.chain(), key, roots, settings.trustDomain()),
                    configured,
                    System.nanoTime(),
                    Instant.now());
        } catch (IOException | GeneralSecurityException e) {
            throw Settings.invalid("exchange the OIDC token", e);
        }
    }

    @Override
    public void check() {
        String configured = reloadRoots();
        Held present = requireNonNull(held);

        Frames.Issued response;
        try {
            response = issuer.renew(present.credentials(), new byte[0]);
        } catch (WaxwingException e) {
            if (e.isTransient() && e.code() != ErrorCode.EXPIRED) {
                throw e;
            }

            // A certificate ends with its rule or its CA, while the token may still be worth another.
            replace();
            return;
        }

        if (response.renew()) {
            replace();
            return;
        }

        try {
            List<X509Certificate> current = present.credentials().roots.stream()
                    .filter(root -> !response.retires(root))
                    .toList();
            held = present.withRoots(Pem.withRoots(configured, current, root -> false), configured);
        } catch (GeneralSecurityException e) {
            throw Settings.invalid("update the roots", e);
        }
    }

    /** Returns the CA file's text. New content replaces the roots from the broker, so the platform decides. */
    private String reloadRoots() {
        Held present = held;
        String configured = FileCredentials.readCertificates(settings.roots(), null);
        if (present != null && !present.configuredRoots().equals(configured)) {
            held = present.withRoots(configured, configured);
        }
        return configured;
    }

    /** Only a JWT is ever sent, because a wrong file name may lead to another secret. */
    private String readToken() throws IOException {
        if (tokenFile.toString().startsWith("eyJ")) {
            throw new IOException("the token file's name is itself a JWT; name the file that holds it");
        }

        String token = CertificateFiles.read(tokenFile).strip();
        if (!JWT.matcher(token).matches()) {
            throw new IOException(tokenFile + " must hold only a JWT, which is three parts with dots between them");
        }
        return token;
    }
}
