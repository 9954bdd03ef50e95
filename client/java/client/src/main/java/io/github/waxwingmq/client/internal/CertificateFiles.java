package io.github.waxwingmq.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.channels.FileChannel;
import java.nio.channels.FileLock;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFileAttributeView;
import java.nio.file.attribute.PosixFileAttributes;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.GeneralSecurityException;
import java.security.PublicKey;
import java.security.cert.CertificateException;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BooleanSupplier;

/**
 * Replaces a certificate and its key on disk. Two files cannot be renamed at once, so it takes the CLI's three steps:
 * write KEY.new, replace the certificate, rename KEY.new to KEY. Readers find a matching pair at every moment.
 */
public final class CertificateFiles {
    private static final Set<PosixFilePermission> PRIVATE = PosixFilePermissions.fromString("rw-------");
    private static final Set<PosixFilePermission> PUBLIC = PosixFilePermissions.fromString("rw-r--r--");
    private static final int FILE_BYTES_MAX = 4 << 20;

    /** Closing any channel of a file releases the process's lock on it, so only one thread may open a lock file. */
    private static final Set<Path> LOCKED = ConcurrentHashMap.newKeySet();

    private final Path certificate;
    private final Path key;

    public CertificateFiles(Path certificate, Path key) throws IOException {
        this.certificate = resolveLinks(certificate);
        this.key = resolveLinks(key);
        if (this.certificate.equals(this.key)) {
            throw new IOException(certificate + " is both the certificate and the key file; use two files");
        }
    }

    /** Returns the PEM chain for a certificate signing request. */
    public interface Signer {
        String sign(byte[] request) throws IOException, GeneralSecurityException;
    }

    /** Returns where the key waits during a replacement. */
    public static Path pendingKey(Path key) throws IOException {
        return withSuffix(resolveLinks(key), ".new");
    }

    /** Reads a PEM or token file. The limit protects against a wrong name, such as that of a device. */
    public static String read(Path file) throws IOException {
        try (InputStream in = Files.newInputStream(file)) {
            byte[] content = in.readNBytes(FILE_BYTES_MAX + 1);
            if (content.length > FILE_BYTES_MAX) {
                throw new IOException(file + " is larger than " + FILE_BYTES_MAX + " bytes");
            }
            return new String(content, UTF_8);
        }
    }

    /** Creates or replaces a file of roots in one step. Several processes may share it. */
    public static void writeRoots(Path file, String text) throws IOException {
        Path target = resolveLinks(file);
        write(target, text, target, PUBLIC);
    }

    /**
     * Has a new key signed, and replaces both files. It does nothing if another client is replacing them, or if {@code
     * isNeeded} says that one has just done so. The key is on disk first, so a read-only directory uses up no token.
     */
    public void replace(BooleanSupplier isNeeded, Signer signer) throws IOException, GeneralSecurityException {
        Path lockFile = withSuffix(key, ".lock");
        if (!LOCKED.add(lockFile)) {
            return;
        }

        try (FileChannel channel = FileChannel.open(
                        lockFile, StandardOpenOption.CREATE, StandardOpenOption.WRITE, LinkOption.NOFOLLOW_LINKS);
                FileLock lock = channel.tryLock()) {
            if (lock != null && isNeeded.getAsBoolean()) {
                replaceLocked(signer);
            }
        } finally {
            LOCKED.remove(lockFile);
        }
    }

    private void replaceLocked(Signer signer) throws IOException, GeneralSecurityException {
        // After a crash between the last two steps, KEY.new is the only key of the present certificate.
        Path pending = pendingKey(key);
        if (isPair(certificate, pending)) {
            rename(pending, key);
        }

        String keyPem = leftOverOrNewKey(pending);
        write(pending, keyPem, key, PRIVATE);

        String chain = signer.sign(PrivateKeys.signingRequest(keyPem));
        if (PrivateKeys.parseFor(keyPem, Pem.certificates(chain).get(0).getPublicKey())
                .isEmpty()) {
            throw new CertificateException("the broker issued a certificate for another key");
        }

        write(certificate, chain, certificate, PUBLIC);
        rename(pending, key);
    }

    /** Brokers count attempts with the same key as one renewal, so the key of a failed attempt is used again. */
    private static String leftOverOrNewKey(Path pending) throws GeneralSecurityException {
        try {
            String leftOver = read(pending);
            PrivateKeys.signingRequest(leftOver);
            return leftOver;
        } catch (IOException | GeneralSecurityException unusable) {
            return PrivateKeys.generate();
        }
    }

    private static boolean isPair(Path certificate, Path key) throws IOException {
        try {
            PublicKey publicKey = Pem.certificates(read(certificate)).get(0).getPublicKey();
            return PrivateKeys.parseFor(read(key), publicKey).isPresent();
        } catch (NoSuchFileException | GeneralSecurityException missingOrIncomplete) {
            return false;
        }
    }

    /** Replaces a file atomically and durably. It gets the owner, group and mode of {@code model} if that exists. */
    private static void write(Path file, String text, Path model, Set<PosixFilePermission> defaultMode)
            throws IOException {
        // Only its owner can read a new temporary file.
        Path temporary = Files.createTempFile(file.getParent(), file.getFileName() + ".", ".tmp");
        try {
            Files.writeString(
                    temporary, text, StandardOpenOption.WRITE, StandardOpenOption.SYNC, LinkOption.NOFOLLOW_LINKS);

            PosixFileAttributeView view =
                    Files.getFileAttributeView(temporary, PosixFileAttributeView.class, LinkOption.NOFOLLOW_LINKS);
            if (view != null && Files.exists(model)) {
                copyAttributes(Files.readAttributes(model, PosixFileAttributes.class), view);
            } else if (view != null) {
                view.setPermissions(defaultMode);
            }
            rename(temporary, file);
        } finally {
            Files.deleteIfExists(temporary);
        }
    }

    private static void copyAttributes(PosixFileAttributes model, PosixFileAttributeView target) throws IOException {
        PosixFileAttributes present = target.readAttributes();
        if (!present.group().equals(model.group())) {
            target.setGroup(model.group());
        }
        if (!present.owner().equals(model.owner())) {
            target.setOwner(model.owner());
        }
        target.setPermissions(model.permissions());
    }

    private static void rename(Path from, Path to) throws IOException {
        Files.move(from, to, StandardCopyOption.ATOMIC_MOVE);

        // Windows cannot open a directory.
        if (to.getFileSystem().supportedFileAttributeViews().contains("posix")) {
            try (FileChannel directory = FileChannel.open(to.getParent())) {
                directory.force(true);
            }
        }
    }

    /** The target of a symbolic link is replaced, not the link. */
    private static Path resolveLinks(Path file) throws IOException {
        Path absolute = file.toAbsolutePath();
        return Files.exists(absolute)
                ? absolute.toRealPath()
                : absolute.getParent().toRealPath().resolve(absolute.getFileName());
    }

    private static Path withSuffix(Path file, String suffix) {
        return file.resolveSibling(file.getFileName() + suffix);
    }
}
