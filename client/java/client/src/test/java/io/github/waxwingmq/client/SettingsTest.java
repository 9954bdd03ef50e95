package io.github.waxwingmq.client;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Checks that the library finds brokers and certificates as the CLI does. */
class SettingsTest {
    @TempDir
    Path directory;

    private final Map<String, String> environment = new HashMap<>();

    @BeforeEach
    void writeContexts() throws IOException {
        environment.put("WAXWING_CONFIG_DIR", directory.toString());
        Files.writeString(directory.resolve("contexts.json"), """
                {"version": 1, "current": "dev", "contexts": {
                  "dev": {"servers": ["dev"], "cert": "dev.crt", "key": "dev.key", "ca": "roots.crt", "renew": true},
                  "prod": {"servers": ["a:1", "[::1]:2"], "cert": "/p.crt", "key": "/p.key", "ca": "/roots.crt"}}}
                """);
    }

    private Settings resolve(ClientBuilder builder) {
        return new SettingsResolver(builder, environment).resolve();
    }

    private String problemOf(ClientBuilder builder) {
        return Fixtures.assertFails(WaxwingException.class, ErrorCode.OPTIONS, () -> resolve(builder))
                .getMessage();
    }

    @Test
    void theSelectedContextIsTheDefault() {
        Settings settings = resolve(WaxwingClient.builder());

        assertThat(settings.servers()).containsExactly(new Server("dev", 7420));
        assertThat(settings.certificate().file()).isEqualTo(directory.resolve("dev.crt"));
        assertThat(settings.renew()).isTrue();
    }

    @Test
    void variablesComeBeforeTheSelectedContextButAfterANamedOne() {
        environment.putAll(Map.of("WAXWING_SERVER", "env:3", "WAXWING_CERT", "env.crt", "WAXWING_SERVER_NAME", "name"));

        Settings selected = resolve(WaxwingClient.builder());
        assertThat(selected.servers()).containsExactly(new Server("env", 3));
        assertThat(selected.renew())
                .as("the context renews only its own certificate")
                .isFalse();

        Settings named = resolve(WaxwingClient.builder().context("prod"));
        assertThat(named.servers()).containsExactly(new Server("a", 1), new Server("::1", 2));
        assertThat(named.certificate().file()).isEqualTo(Path.of("/p.crt"));
        assertThat(named.serverName()).isEqualTo("name");
    }

    @Test
    void completeSettingsIgnoreTheEnvironment() {
        environment.put("WAXWING_SERVER_NAME", "other");
        Path file = Path.of("x.pem");

        assertThat(resolve(WaxwingClient.builder()
                                .servers("s")
                                .certFile(file)
                                .keyFile(file)
                                .caFile(file))
                        .serverName())
                .isEmpty();
    }

    @Test
    void anEmptyVariableDoesNotFallBackToAnotherCluster() {
        environment.put("WAXWING_SERVER", "");

        assertThat(problemOf(WaxwingClient.builder())).contains("WAXWING_SERVER is empty");
    }

    @Test
    void wrongSettingsNameTheirCause() {
        assertThat(problemOf(WaxwingClient.builder().context("missing"))).contains("\"missing\" does not exist");
        assertThat(problemOf(WaxwingClient.builder().servers("https://host"))).contains("is not HOST:PORT");
        assertThat(problemOf(WaxwingClient.builder().servers("host:99999"))).contains("is not HOST:PORT");
        assertThat(problemOf(WaxwingClient.builder().tokenFile(Path.of("t")).renew(true)))
                .contains("token file");

        environment.put("WAXWING_DISCOVERY", "maybe");
        assertThat(problemOf(WaxwingClient.builder())).contains("use on or off");
    }

    @Test
    void errorsRevealNoSecret() {
        assertThat(problemOf(WaxwingClient.builder().enrollmentToken("wxt1_secret")))
                .contains("incomplete")
                .doesNotContain("secret");

        environment.put("WAXWING_KEY", "c2VjcmV0IGtleSBpbiBiYXNlNjQ=");
        assertThat(problemOf(WaxwingClient.builder())).contains("base64").doesNotContain("c2Vj");
    }
}
