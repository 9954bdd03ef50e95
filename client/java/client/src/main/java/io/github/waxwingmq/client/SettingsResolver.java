package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Pem;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Fills in what a builder lacks, from the WAXWING_ variables and the CLI context, in the CLI's order of precedence. */
final class SettingsResolver {
    private static final Logger LOG = LoggerFactory.getLogger(WaxwingClient.class);

    /** Together these say who the client is, so they never come from two places. */
    private static final List<String> IDENTITY_SETTINGS = List.of("cert", "key", "workload_api");

    /** If one of these were empty, the selected context would count, which may name another cluster. */
    private static final List<String> TARGET_SETTINGS =
            List.of("config_dir", "server", "cert", "key", "ca", "workload_api");

    private final ClientBuilder builder;
    private final Map<String, String> environment;
    private final CliContext context;

    SettingsResolver(ClientBuilder builder, Map<String, String> processEnvironment) {
        this.builder = builder;

        // Complete settings are not mixed with those that were meant for other brokers.
        boolean hasIdentity = builder.tokenFile != null || (builder.certificate != null && builder.key != null);
        boolean complete =
                !builder.servers.isEmpty() && hasIdentity && builder.roots != null && builder.context.isEmpty();
        this.environment = complete ? Map.of() : processEnvironment;

        TARGET_SETTINGS.forEach(this::checkNotEmpty);
        if (variable("server").isEmpty()) {
            checkNotEmpty("context");
        }

        String contextName = builder.context.isEmpty() ? variable("context") : builder.context;
        this.context = complete ? CliContext.NONE : CliContext.read(contextName, environment);
    }

    Settings resolve() {
        List<Server> servers = servers();
        String serverName = builder.serverName.isEmpty() ? setting("server_name") : builder.serverName;
        String trustDomain = builder.trustDomain.isEmpty() ? setting("server_trust_domain") : builder.trustDomain;
        boolean anyKeyMode = builder.anyKeyMode != null
                ? builder.anyKeyMode
                : choice("key_mode", "private", "any").equals("any");
        boolean discovery = builder.discovery != null
                ? builder.discovery
                : choice("discovery", "on", "off").equals("on");

        if (builder.tokenFile != null) {
            boolean conflicts = builder.certificate != null || builder.key != null || builder.enrollmentToken != null;
            if (conflicts || Boolean.TRUE.equals(builder.renew)) {
                throw Settings.invalid(
                        "with a token file, do not set a certificate, a key, an enrollment token or renewal");
            }
            return new Settings(
                    servers,
                    null,
                    null,
                    source("ca", builder.roots),
                    serverName,
                    trustDomain,
                    anyKeyMode,
                    discovery,
                    false,
                    null,
                    builder.tokenFile);
        }

        checkNoWorkloadApi();
        PemSource certificate = source("cert", builder.certificate);
        PemSource key = source("key", builder.key);
        PemSource roots = source("ca", builder.roots);

        boolean hasToken = builder.enrollmentToken != null;
        boolean isEnrolled = certificate.file() != null && Files.exists(certificate.file());
        EnrollmentToken token = hasToken && !isEnrolled ? new EnrollmentToken(builder.enrollmentToken) : null;
        boolean contextRenews =
                context.keys().getBoolean("renew") && certificate.toString().equals(context.get("cert"));
        boolean renew = builder.renew != null ? builder.renew : hasToken || contextRenews;
        if ((renew || hasToken) && (certificate.file() == null || key.file() == null || roots.file() == null)) {
            throw Settings.invalid(
                    "enrollment and renewal need files for the certificate, key and roots, not PEM text");
        }
        return new Settings(
                servers, certificate, key, roots, serverName, trustDomain, anyKeyMode, discovery, renew, token, null);
    }

    private List<Server> servers() {
        String list = builder.servers.isEmpty() ? setting("server") : String.join(",", builder.servers);
        if (list.isEmpty()) {
            throw Settings.invalid(
                    "no servers; set WAXWING_SERVER, or select a context with 'waxwing context use NAME'");
        }

        List<Server> servers = parseServers(list);
        boolean bothNamed = builder.servers.isEmpty()
                && !variable("context").isEmpty()
                && !context.get("server").isEmpty();
        if (bothNamed && !parseServers(context.get("server")).containsAll(servers)) {
            LOG.warn(
                    "using {} from WAXWING_SERVER, although WAXWING_CONTEXT={} has other servers; unset one",
                    list,
                    variable("context"));
        }
        return servers;
    }

    private static List<Server> parseServers(String list) {
        return Arrays.stream(list.split(",", -1))
                .map(text -> Server.parse(text.strip())
                        .orElseThrow(() -> Settings.invalid("the server \"" + text + "\" is not HOST:PORT")))
                .distinct()
                .toList();
    }

    private PemSource source(String name, @Nullable PemSource explicit) {
        if (explicit != null) {
            return explicit;
        }

        String value = setting(name);
        if (value.isEmpty()) {
            throw Settings.invalid(
                    variableName(name) + " is not set, and no context is selected; see 'waxwing context ls'");
        }
        if (Pem.isPem(value)) {
            return PemSource.ofText(value);
        }

        // A secret in another encoding would be taken for a file name, and the error about that file would reveal it.
        boolean looksLikeFile = value.length() < 12 || value.matches(".*\\.(key|pem|crt)");
        if (!looksLikeFile && builder.enrollmentToken == null && !new File(value).exists()) {
            throw Settings.invalid(
                    "the setting " + name + " is neither a file nor PEM text; if it is base64, decode it");
        }
        return PemSource.ofFile(Path.of(value));
    }

    private void checkNoWorkloadApi() {
        boolean filesWin =
                variable("workload_api").isEmpty() && !variable("cert").isEmpty();
        if (builder.certificate == null && !setting("workload_api").isEmpty() && !filesWin) {
            throw Settings.invalid(
                    "this library cannot use the SPIFFE Workload API; let spiffe-helper write files, and name those");
        }
    }

    private String choice(String name, String standard, String alternative) {
        String value = setting(name);
        if (!value.isEmpty() && !value.equals(standard) && !value.equals(alternative)) {
            throw Settings.invalid(
                    variableName(name) + " is \"" + value + "\"; use " + standard + " or " + alternative);
        }
        return value.isEmpty() ? standard : value;
    }

    /** Variables come before the selected context, but after one that the program has named. */
    private String setting(String name) {
        List<String> related = IDENTITY_SETTINGS.contains(name) ? IDENTITY_SETTINGS : List.of(name);
        boolean contextWins = !builder.context.isEmpty()
                && related.stream().anyMatch(key -> !context.get(key).isEmpty());
        return contextWins || variable(name).isEmpty() ? context.get(name) : variable(name);
    }

    private String variable(String name) {
        return environment.getOrDefault(variableName(name), "");
    }

    private void checkNotEmpty(String name) {
        if (environment.containsKey(variableName(name)) && variable(name).isEmpty()) {
            throw Settings.invalid(variableName(name) + " is empty; give it a value, or unset it");
        }
    }

    private static String variableName(String name) {
        return "WAXWING_" + name.toUpperCase(Locale.ROOT);
    }
}
