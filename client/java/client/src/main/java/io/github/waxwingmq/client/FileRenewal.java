package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.BrokerVerifier;
import io.github.waxwingmq.client.internal.CertificateFiles;
import io.github.waxwingmq.client.internal.Certificates;
import io.github.waxwingmq.client.internal.Pem;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/** Enrolls with a one-time token, and renews the certificate in its files. */
final class FileRenewal implements Renewal {
    private final Settings settings;
    private final FileCredentials source;
    private final Issuer issuer;
    private final Path certificateFile;
    private final Path keyFile;
    private final Path rootsFile;

    FileRenewal(Settings settings, FileCredentials source, Issuer issuer) {
        this.settings = settings;
        this.source = source;
        this.issuer = issuer;
        this.certificateFile = fileOf(settings.certificate());
        this.keyFile = fileOf(settings.key());
        this.rootsFile = fileOf(settings.roots());
    }

    private static Path fileOf(@Nullable PemSource source) {
        return requireNonNull(requireNonNull(source).file()).toAbsolutePath();
    }

    @Override
    public Need need() {
        if (mustEnroll()) {
            return Need.URGENT;
        }
        if (!settings.renew()) {
            return Need.NONE;
        }

        X509Certificate leaf = source.load().leaf();
        Instant now = Instant.now();
        if (!Certificates.isValidAt(leaf, now)) {
            return Need.URGENT;
        }

        Instant due =
                Certificates.notAfter(leaf).minus(Certificates.lifetime(leaf).dividedBy(3));
        return now.isBefore(due) ? Need.NONE : Need.DUE;
    }

    private boolean mustEnroll() {
        return settings.enrollmentToken() != null && !Files.exists(certificateFile);
    }

    @Override
    public void replace() {
        if (mustEnroll()) {
            enroll(requireNonNull(settings.enrollmentToken()));
        } else {
            renew(() -> need() != Need.NONE);
        }
    }

    @Override
    public void check() {
        if (!settings.renew()) {
            return;
        }

        Credentials present = source.load();
        Frames.Issued response = issuer.renew(present, new byte[0]);
        try {
            storeRoots(rootsOf(response), response);
        } catch (IOException | GeneralSecurityException e) {
            throw Settings.invalid("update the roots in " + rootsFile, e);
        }

        if (response.renew()) {
            renew(() -> source.load().leaf().equals(present.leaf()));
        }
    }

    private void enroll(EnrollmentToken token) {
        try {
            for (Path file : List.of(certificateFile, keyFile, rootsFile)) {
                Files.createDirectories(file.getParent());
            }
            checkBeforeEnrollment(token);

            new CertificateFiles(certificateFile, keyFile).replace(this::mustEnroll, request -> {
                AtomicReference<X509Certificate> root = new AtomicReference<>();
                Frames.Issued response = issuer.enroll(token, request, root::set);

                List<X509Certificate> roots = new ArrayList<>(rootsOf(response));
                if (!roots.contains(root.get())) {
                    roots.add(root.get());
                }
                storeRoots(roots, response);
                return response.chain();
            });
        } catch (IOException | GeneralSecurityException e) {
            throw Settings.invalid("enroll", e);
        }

        if (mustEnroll()) {
            throw new WaxwingException(ErrorCode.CONNECTION, "another client is enrolling with " + certificateFile);
        }
    }

    /** The token works only once, so whatever would prevent storing the result must show before it is sent. */
    private void checkBeforeEnrollment(EnrollmentToken token) throws IOException, GeneralSecurityException {
        if (rootsFile.equals(certificateFile) || rootsFile.equals(keyFile)) {
            throw new IOException(rootsFile + " is the CA file, and also the certificate or key file; use three files");
        }
        if (!Files.isWritable(certificateFile.getParent())) {
            throw new IOException("the directory of " + certificateFile + " is not writable");
        }
        if (!Files.exists(rootsFile)) {
            if (!Files.isWritable(rootsFile.getParent())) {
                throw new IOException("the directory of " + rootsFile + " is not writable");
            }
            return;
        }

        try {
            token.findRoot(Pem.certificates(CertificateFiles.read(rootsFile)));
        } catch (CertificateException e) {
            throw new CertificateException(
                    rootsFile + " lacks the root that the token names; delete the file if nothing uses it", e);
        }
    }

    private void renew(BooleanSupplier isNeeded) {
        try {
            new CertificateFiles(certificateFile, keyFile).replace(isNeeded, request -> {
                Credentials present = source.load();
                Frames.Issued response = issuer.renew(present, request);
                List<X509Certificate> offered = rootsOf(response);

                checkSuccessor(present, Pem.certificates(response.chain()), offered);

                // If the roots cannot be stored, a certificate from the same CA still works. The next check reports it.
                try {
                    storeRoots(offered, response);
                } catch (IOException e) {
                    checkSuccessor(present, Pem.certificates(response.chain()), List.of());
                }
                return response.chain();
            });
        } catch (IOException | GeneralSecurityException e) {
            throw Settings.invalid("renew " + certificateFile, e);
        }
    }

    /** The old key is deleted after a renewal, so a certificate that nobody accepts would lock the client out. */
    private static void checkSuccessor(Credentials present, List<X509Certificate> chain, List<X509Certificate> offered)
            throws CertificateException {
        X509Certificate next = chain.get(0);
        if (!present.hasIdentityOf(next)) {
            throw new CertificateException("the new certificate is for another identity: " + Certificates.uris(next));
        }

        List<X509Certificate> roots = new ArrayList<>(present.roots);
        roots.addAll(offered);
        Instant issued = Certificates.notAfter(next).minus(Certificates.lifetime(next));
        checkChain(chain, roots, issued.plusSeconds(1));

        // If the clocks disagree, the present certificate is kept until the issuer's clock says that it is ending.
        Instant urgent = Certificates.notAfter(present.leaf())
                .minus(Certificates.lifetime(present.leaf()).dividedBy(6));
        if (!Certificates.isValidAt(next, Instant.now()) && issued.isBefore(urgent)) {
            throw new CertificateException("the new certificate was issued at " + issued
                    + "; correct the clock of the broker or of this machine");
        }
    }

    /**
     * Checks the issuer and the leaf separately. Java takes a client's common name for a host name, and would refuse it
     * under the name constraints of the issuing CA. It does not apply those of a trust anchor.
     */
    private static void checkChain(List<X509Certificate> chain, List<X509Certificate> roots, Instant time)
            throws CertificateException {
        List<X509Certificate> anchors = new ArrayList<>(roots);
        for (int i = 1; i < chain.size(); i++) {
            try {
                BrokerVerifier.buildChain(chain.subList(i, chain.size()), roots, time);
                anchors.add(chain.get(i));
            } catch (CertificateException ignored) {
                // During a rotation the issuer comes once for each root, and one of them is enough.
            }
        }

        BrokerVerifier.buildChain(chain.subList(0, 1), anchors, time);
    }

    private static List<X509Certificate> rootsOf(Frames.Issued response) throws GeneralSecurityException {
        return response.roots().isEmpty() ? List.of() : Pem.certificates(response.roots());
    }

    private void storeRoots(List<X509Certificate> roots, Frames.Issued response)
            throws IOException, GeneralSecurityException {
        if (roots.isEmpty()) {
            return; // A node without a quorum sends none.
        }

        String old = Files.exists(rootsFile) ? CertificateFiles.read(rootsFile) : "";
        String text = Pem.withRoots(old, roots, response::retires);
        if (!text.equals(old)) {
            CertificateFiles.writeRoots(rootsFile, text);
        }
    }
}
