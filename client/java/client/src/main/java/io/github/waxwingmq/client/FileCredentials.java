package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.CertificateFiles;
import io.github.waxwingmq.client.internal.Pem;
import io.github.waxwingmq.client.internal.PrivateKeys;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFileAttributeView;
import java.nio.file.attribute.PosixFilePermission;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.cert.X509Certificate;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** Reads credentials from PEM files or text. */
final class FileCredentials implements CredentialSource {
    private final Settings settings;
    private final PemSource certificate;
    private final PemSource key;

    /** Guarded by this. */
    private @Nullable Credentials last;

    FileCredentials(Settings settings) {
        this.settings = settings;
        this.certificate = requireNonNull(settings.certificate());
        this.key = requireNonNull(settings.key());
    }

    @Override
    public synchronized Credentials load() {
        String chainPem = readCertificates(certificate, last == null ? null : last.chainPem);
        String rootsPem = readCertificates(settings.roots(), last == null ? null : last.rootsPem);
        if (last != null && last.chainPem.equals(chainPem)) {
            last = last.withRoots(rootsPem);
            return last;
        }

        try {
            PrivateKey privateKey = readKey(Pem.certificates(chainPem).get(0));
            last = new Credentials(chainPem, privateKey, rootsPem, settings.trustDomain());
            return last;
        } catch (IOException | GeneralSecurityException e) {
            throw Settings.invalid("load the private key from " + key, e);
        }
    }

    /** Returns the text of a source, and checks it unless it is known. */
    static String readCertificates(PemSource source, @Nullable String known) {
        try {
            String text = source.read();
            if (!text.equals(known)) {
                Pem.certificates(text);
            }
            return text;
        } catch (IOException | GeneralSecurityException e) {
            throw Settings.invalid("load certificates from " + source, e);
        }
    }

    private PrivateKey readKey(X509Certificate leaf) throws IOException, GeneralSecurityException {
        Path file = key.file();
        if (file != null) {
            // During a renewal the key is in KEY.new. That file is read first, because it is about to become KEY.
            try {
                Optional<PrivateKey> pending =
                        PrivateKeys.parseFor(readPrivate(CertificateFiles.pendingKey(file)), leaf.getPublicKey());
                if (pending.isPresent()) {
                    return pending.get();
                }
            } catch (IOException | GeneralSecurityException ignored) {
                // Usually no renewal is under way.
            }
        }

        return PrivateKeys.parseFor(file == null ? key.text() : readPrivate(file), leaf.getPublicKey())
                .orElseThrow(
                        () -> new GeneralSecurityException("it does not belong to the certificate in " + certificate));
    }

    private String readPrivate(Path file) throws IOException, GeneralSecurityException {
        PosixFileAttributeView view = Files.getFileAttributeView(file, PosixFileAttributeView.class);
        if (view != null
                && !settings.anyKeyMode()
                && view.readAttributes().permissions().contains(PosixFilePermission.OTHERS_READ)) {
            throw new GeneralSecurityException(
                    "all users can read it; run 'chmod 600 " + file + "', or set WAXWING_KEY_MODE=any");
        }
        return CertificateFiles.read(file);
    }
}
