package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.ClientBuilder;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.StringUtils;
import org.springframework.util.unit.DataSize;

/**
 * The {@code waxwing.*} properties. Those that are not set come from the WAXWING_ variables, or else from the CLI's
 * selected context.
 *
 * @param servers Brokers, each as HOST:PORT or as HOST with port 7420.
 * @param certFile PEM file with the client's certificate. The client follows its changes.
 * @param keyFile PEM file with the private key.
 * @param caFile PEM file with the roots that brokers must chain to.
 * @param contextName CLI context to use instead of the selected one.
 * @param serverName Name that the broker's certificate must have. Defaults to the dialed host.
 * @param serverTrustDomain Trust domain of the brokers. Defaults to the client's own.
 * @param anyKeyMode Whether to accept a key file that all users can read.
 * @param discovery Whether to also reconnect to the voters that the cluster names. Defaults to true.
 * @param enrollmentToken One-time token that is exchanged for a certificate if the certificate file does not exist.
 * @param renew Whether the client renews its certificate files. Defaults to true with an enrollment token.
 * @param tokenFile File with an OIDC token that is exchanged for certificates, in place of a certificate and a key.
 * @param timeout Time that a call may take, including all retries. Defaults to 30s.
 * @param bufferSize Memory for records without an outcome. Defaults to 64MB.
 * @param compression Whether to compress batches of 4KB or more with zstd. Defaults to true.
 * @param listener Settings of all listeners.
 */
@ConfigurationProperties("waxwing")
public record WaxwingProperties(
        @Nullable List<String> servers,
        @Nullable String certFile,
        @Nullable String keyFile,
        @Nullable String caFile,
        @Nullable String contextName,
        @Nullable String serverName,
        @Nullable String serverTrustDomain,
        @Nullable Boolean anyKeyMode,
        @Nullable Boolean discovery,
        @Nullable String enrollmentToken,
        @Nullable Boolean renew,
        @Nullable String tokenFile,
        @Nullable Duration timeout,
        @Nullable DataSize bufferSize,
        @Nullable Boolean compression,
        @DefaultValue Listener listener) {

    /**
     * The {@code waxwing.listener.*} properties.
     *
     * @param enabled Whether to start listeners and responders. Topics and groups are declared either way.
     * @param concurrency Calls that may run at once, for a listener that names no number.
     * @param timeLimit Time after which a listener's call is interrupted and fails. Defaults to no limit.
     */
    public record Listener(
            @DefaultValue("true") boolean enabled,
            @DefaultValue("1") int concurrency,
            @Nullable Duration timeLimit) {}

    void applyTo(ClientBuilder builder) {
        ifSet(servers, builder::servers);
        ifSet(certFile, file -> builder.certFile(pathOf("cert-file", file)));
        ifSet(keyFile, file -> builder.keyFile(pathOf("key-file", file)));
        ifSet(caFile, file -> builder.caFile(pathOf("ca-file", file)));
        ifSet(contextName, builder::context);
        ifSet(serverName, builder::serverName);
        ifSet(serverTrustDomain, builder::trustDomain);
        ifSet(anyKeyMode, builder::anyKeyMode);
        ifSet(discovery, builder::discovery);
        ifSet(renew, builder::renew);
        ifSet(tokenFile, file -> builder.tokenFile(pathOf("token-file", file)));
        ifSet(timeout, builder::timeout);
        ifSet(bufferSize, size -> builder.bufferBytes(size.toBytes()));
        ifSet(compression, builder::compression);

        // A placeholder such as ${TOKEN:} is empty once the operator has removed the used token.
        if (StringUtils.hasText(enrollmentToken)) {
            builder.enrollmentToken(enrollmentToken);
        }
    }

    /** Spring would bind a Path through its resource loader, which may choose the class path for a missing file. */
    private static Path pathOf(String property, String file) {
        if (file.isEmpty() || file.contains("-----BEGIN")) {
            throw new IllegalArgumentException("waxwing." + property + " must be the name of a file");
        }
        return Path.of(file);
    }

    private static <T> void ifSet(@Nullable T value, Consumer<T> apply) {
        if (value != null) {
            apply.accept(value);
        }
    }

    /** Leaves out the enrollment token, which is a secret. */
    @Override
    public String toString() {
        return "WaxwingProperties[servers=" + servers + ", certFile=" + certFile + "]";
    }
}
