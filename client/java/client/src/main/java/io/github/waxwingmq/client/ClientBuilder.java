package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Builds a {@link WaxwingClient}. It is not thread-safe.
 *
 * <p>What you do not set comes from the {@code WAXWING_} environment variables, or else from the CLI's selected
 * context. If you set the servers, the identity and the roots, neither of these is read.
 */
public final class ClientBuilder {
    List<String> servers = List.of();

    @Nullable
    PemSource certificate;

    @Nullable
    PemSource key;

    @Nullable
    PemSource roots;

    String context = "";
    String serverName = "";
    String trustDomain = "";

    @Nullable
    Boolean anyKeyMode;

    @Nullable
    Boolean discovery;

    @Nullable
    Boolean renew;

    @Nullable
    String enrollmentToken;

    @Nullable
    Path tokenFile;

    Duration timeout = Duration.ofSeconds(30);
    long bufferBytes = 64 << 20;
    boolean compression = true;
    boolean worker;
    String name = "waxwing-mq/java";

    @Nullable
    Tracer tracer;

    ClientBuilder() {}

    /** Sets the brokers, each as HOST:PORT or as HOST with port 7420. Default: WAXWING_SERVER. */
    public ClientBuilder servers(List<String> servers) {
        Arguments.notEmpty("the list of servers", String.join("", servers));
        this.servers = List.copyOf(servers);
        return this;
    }

    /** Sets the brokers, each as HOST:PORT or as HOST with port 7420. Default: WAXWING_SERVER. */
    public ClientBuilder servers(String... servers) {
        return servers(List.of(servers));
    }

    /**
     * Sets the PEM file with the client's certificate and its intermediates. When the file changes, the client moves to
     * a new connection without losing a lease. Default: WAXWING_CERT.
     */
    public ClientBuilder certFile(Path file) {
        this.certificate = PemSource.ofFile(file);
        return this;
    }

    /** Sets the PEM file with the unencrypted private key. Default: WAXWING_KEY. */
    public ClientBuilder keyFile(Path file) {
        this.key = PemSource.ofFile(file);
        return this;
    }

    /** Sets the PEM file with the roots that brokers must chain to. Default: WAXWING_CA. */
    public ClientBuilder caFile(Path file) {
        this.roots = PemSource.ofFile(file);
        return this;
    }

    /** Sets the certificate as PEM text instead of a file. */
    public ClientBuilder certPem(String text) {
        this.certificate = PemSource.ofText(text);
        return this;
    }

    /** Sets the private key as PEM text instead of a file. */
    public ClientBuilder keyPem(String text) {
        this.key = PemSource.ofText(text);
        return this;
    }

    /** Sets the roots as PEM text instead of a file. */
    public ClientBuilder caPem(String text) {
        this.roots = PemSource.ofText(text);
        return this;
    }

    /** Uses a context from {@code waxwing context ls}. The variables then supply only what that context lacks. */
    public ClientBuilder context(String name) {
        this.context = Arguments.notEmpty("the context", name);
        return this;
    }

    /** Sets the name that the broker's certificate must have. Default: WAXWING_SERVER_NAME, or the dialed host. */
    public ClientBuilder serverName(String name) {
        this.serverName = requireNonNull(name, "name");
        return this;
    }

    /** Sets the brokers' trust domain. Default: WAXWING_SERVER_TRUST_DOMAIN, or the client's own. */
    public ClientBuilder trustDomain(String domain) {
        this.trustDomain = requireNonNull(domain, "domain");
        return this;
    }

    /** Accepts a key file that all users can read, as some platforms mount it. Default: WAXWING_KEY_MODE, or false. */
    public ClientBuilder anyKeyMode(boolean accept) {
        this.anyKeyMode = accept;
        return this;
    }

    /** Also reconnects to the voters that the cluster names. Default: WAXWING_DISCOVERY, or true. */
    public ClientBuilder discovery(boolean enabled) {
        this.discovery = enabled;
        return this;
    }

    /**
     * Exchanges a token from {@code waxwing token create} for a certificate, if the certificate file does not exist
     * yet. The client creates the key, and writes all three files. Later starts ignore the token. It turns on {@link
     * #renew}.
     */
    public ClientBuilder enrollmentToken(String token) {
        this.enrollmentToken = requireNonNull(token, "token");
        return this;
    }

    /**
     * Has the brokers renew the certificate after two thirds of its lifetime, and follows a change of their CA. The
     * client replaces the three files, so their directories must be writable. Do not also run {@code waxwing cert
     * agent} for them. Default: true with an enrollment token or a context that renews, and otherwise false.
     */
    public ClientBuilder renew(boolean enabled) {
        this.renew = enabled;
        return this;
    }

    /**
     * Gets certificates for the OIDC token in a file that the platform keeps current, such as a projected token in
     * Kubernetes. They stay in memory. This replaces the certificate and the key, and needs the roots.
     */
    public ClientBuilder tokenFile(Path file) {
        this.tokenFile = requireNonNull(file, "file");
        return this;
    }

    /** Sets how long a call may take, including all retries and reconnects. Default: 30 s. */
    public ClientBuilder timeout(Duration timeout) {
        this.timeout = Arguments.positive("the timeout", timeout);
        return this;
    }

    /**
     * Limits the memory of records without an outcome. Beyond it, publishing waits. Records that wait for a full queue
     * do not count against other topics, so the client can hold up to four times as much. Default: 64 MiB.
     */
    public ClientBuilder bufferBytes(long bytes) {
        this.bufferBytes = Arguments.range("bufferBytes", bytes, 1, 1L << 40);
        return this;
    }

    /**
     * Compresses batches of 4 KiB or more with zstd. Turn it off if secrets share a partition with data that an
     * attacker chooses (see SECURITY.md). Default: true.
     */
    public ClientBuilder compression(boolean enabled) {
        this.compression = enabled;
        return this;
    }

    /**
     * Declares that the client publishes for a worker that gets its records from another client. It may then fill a
     * queue that its identity may consume to twice the limit. Default: false.
     */
    public ClientBuilder worker(boolean worker) {
        this.worker = worker;
        return this;
    }

    /** Sets the program's name for the broker's logs, such as "billing/1.4", in at most 128 characters. */
    public ClientBuilder name(String name) {
        Arguments.range("the length of the name", name.length(), 1, 128);
        this.name = name;
        return this;
    }

    /** Traces sent records and handlers. Default: none. */
    public ClientBuilder tracer(Tracer tracer) {
        this.tracer = requireNonNull(tracer, "tracer");
        return this;
    }

    /**
     * Returns a client that connects at its first use.
     *
     * @throws WaxwingException with {@link ErrorCode#OPTIONS} if settings are missing or contradict each other
     */
    public WaxwingClient build() {
        return new WaxwingClient(this, new SettingsResolver(this, System.getenv()).resolve());
    }
}
