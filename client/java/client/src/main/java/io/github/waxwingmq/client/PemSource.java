package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.CertificateFiles;
import io.github.waxwingmq.client.internal.Pem;
import java.io.IOException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/** A certificate, a key or roots: either a file or the PEM text itself. */
record PemSource(@Nullable Path file, String text) {
    static PemSource ofFile(Path file) {
        return new PemSource(requireNonNull(file, "file"), "");
    }

    static PemSource ofText(String text) {
        if (!Pem.isPem(text)) {
            throw new IllegalArgumentException("the text is not PEM; to name a file, use the method for files");
        }
        return new PemSource(null, text);
    }

    String read() throws IOException {
        return file == null ? text : CertificateFiles.read(file);
    }

    /** Never shows the text, which may be a private key. */
    @Override
    public String toString() {
        return file == null ? "the PEM text" : file.toString();
    }
}
