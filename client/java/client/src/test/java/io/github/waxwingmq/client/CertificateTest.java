package io.github.waxwingmq.client;

import static io.github.waxwingmq.client.Fixtures.assertFails;
import static io.github.waxwingmq.client.Fixtures.eventually;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.internal.Certificates;
import io.github.waxwingmq.client.internal.Pem;
import io.github.waxwingmq.client.internal.PrivateKeys;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.X509Certificate;
import java.security.interfaces.RSAPublicKey;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

@ExtendWith(WaxwingExtension.class)
class CertificateTest {
    @TempDir
    Path directory;

    private ClientBuilder withOwnFiles(TestBroker broker) {
        return WaxwingClient.builder()
                .servers(broker.servers())
                .certFile(directory.resolve("pki/me.crt"))
                .keyFile(directory.resolve("pki/me.key"))
                .caFile(directory.resolve("pki/roots.crt"));
    }

    private static String createToken(TestBroker broker, String lifetime) throws Exception {
        return Cli.run(broker, "token", "create", "--identity", "billing", "--cert-ttl", lifetime, "--quiet");
    }

    private X509Certificate ownCertificate() throws Exception {
        return Pem.certificates(Files.readString(directory.resolve("pki/me.crt")))
                .get(0);
    }

    @Test
    void aTokenEnrollsOnceAndLaterStartsUseTheFiles(TestBroker broker) throws Exception {
        String token = createToken(broker, "1h");
        for (int start = 0; start < 2; start++) {
            try (WaxwingClient client =
                    withOwnFiles(broker).enrollmentToken(token).build()) {
                assertThat(client.connect().identity()).endsWith("/client/billing");
            }
        }

        Path pki = directory.resolve("pki");
        assertThat(PosixFilePermissions.toString(Files.getPosixFilePermissions(pki.resolve("me.key"))))
                .isEqualTo("rw-------");
        assertThat(Cli.run(
                        broker,
                        "whoami",
                        "--cert",
                        pki + "/me.crt",
                        "--key",
                        pki + "/me.key",
                        "--ca",
                        pki + "/roots.crt"))
                .contains("/client/billing");

        Files.delete(pki.resolve("me.crt"));
        try (WaxwingClient client = withOwnFiles(broker).enrollmentToken(token).build()) {
            assertFails(WaxwingException.class, ErrorCode.DENIED, client::connect);
        }
    }

    @Test
    void aTokenIsNotSentToAnotherCluster(TestBroker broker) throws Exception {
        String token = createToken(broker, "1h");

        try (TestBroker other = TestBroker.start();
                WaxwingClient client =
                        withOwnFiles(other).enrollmentToken(token).build()) {
            assertThat(assertFails(WaxwingException.class, ErrorCode.TLS, client::connect))
                    .hasMessageContaining("root certificate");
            assertThat(directory.resolve("pki/roots.crt")).doesNotExist();
        }
    }

    @Test
    void enrollmentRefusesOneFileForTheCertificateAndTheRoots(TestBroker broker) throws Exception {
        String token = createToken(broker, "1h");
        Path shared = directory.resolve("pki/me.crt");

        try (WaxwingClient client =
                withOwnFiles(broker).caFile(shared).enrollmentToken(token).build()) {
            assertThat(assertFails(WaxwingException.class, ErrorCode.OPTIONS, client::connect))
                    .hasMessageContaining("use three files");
        }
        assertThat(shared).doesNotExist();
    }

    @Test
    void aRunningHandlerOutlivesItsCertificate(TestBroker broker, WaxwingClient admin) throws Exception {
        Fixtures.fill(admin, GroupSettings.defaults().maxDeliver(1), "slow");
        CompletableFuture<Delivery> started = new CompletableFuture<>();
        CountDownLatch proceed = new CountDownLatch(1);

        try (WaxwingClient client =
                withOwnFiles(broker).enrollmentToken(createToken(broker, "30s")).build()) {
            client.respond("ping", request -> Reply.of("pong"));
            client.consume("workers", delivery -> {
                started.complete(delivery);
                proceed.await();
            });
            Delivery delivery = started.join();
            X509Certificate first = ownCertificate();

            eventually(() -> assertThat(Instant.now())
                    .isAfter(Certificates.notAfter(first).plusSeconds(1)));
            assertThat(ownCertificate().getPublicKey()).isNotEqualTo(first.getPublicKey());
            assertThat(admin.request(OutgoingRecord.to("ping").build()).text()).isEqualTo("pong");
            assertThat(delivery.isCanceled()).isFalse();
            proceed.countDown();
        }

        assertThat(admin.groups().describe("workers").lag()).isEqualTo(new GroupInfo.Lag(0, Duration.ZERO, 0, false));
    }

    @Test
    void anExpiredCertificateIsRenewedBeforeTheFirstConnection(TestBroker broker) throws Exception {
        Cli.run(
                broker,
                "cert",
                "enroll",
                "me",
                "--token",
                createToken(broker, "5s"),
                "--dir",
                directory.resolve("pki").toString());
        X509Certificate expired = ownCertificate();
        eventually(() ->
                assertThat(Instant.now()).isAfter(Certificates.notAfter(expired).plusSeconds(1)));

        try (WaxwingClient client = withOwnFiles(broker).renew(true).build()) {
            assertThat(client.connect().expires()).isAfter(Certificates.notAfter(expired));
        }
    }

    private static Path pkiOf(TestBroker broker) {
        return Path.of(broker.environment().get("WAXWING_CA")).getParent();
    }

    /** Follows steps 1 and 2 of docs/runbooks/change-root.md, and returns the new issuing CA. */
    private static X509Certificate rotate(TestBroker broker, String... flags) throws Exception {
        Path pki = pkiOf(broker);
        List<String> command = new ArrayList<>(List.of("pki", "rotate", pki.toString()));
        command.addAll(List.of(flags));
        Cli.run(broker, command.toArray(String[]::new));

        Path exported = pki.resolve("next.pem");
        Cli.run(broker, "pki", "export", pki.toString(), exported.toString(), "--passphrase-file", pki + "/passphrase");
        Files.move(exported, pki.resolve("issuer.pem"), StandardCopyOption.ATOMIC_MOVE);
        Cli.signal(broker, "HUP");
        eventually(() ->
                assertThat(Cli.run(broker, "pki", "status", pki.toString())).doesNotContain("it issues from"));

        return Pem.certificates(Files.readString(pki.resolve("ca.crt"))).get(0);
    }

    @Test
    void aCertificateIsRenewedUnderACaThatIsLimitedToTheBrokersHosts(TestBroker broker) throws Exception {
        // The CA of each cluster from 'waxwing cluster init' has such name constraints.
        rotate(broker, "--drop-hosts", "--host", "localhost", "--host", "127.0.0.1", "--host", "::1");
        String pki = directory.resolve("pki").toString();
        Cli.run(broker, "cert", "enroll", "me", "--token", createToken(broker, "5s"), "--dir", pki);
        Instant expiry = Certificates.notAfter(ownCertificate());
        eventually(() -> assertThat(Instant.now()).isAfter(expiry.plusSeconds(1)));

        try (WaxwingClient client = withOwnFiles(broker).renew(true).build()) {
            assertThat(client.connect().expires()).isAfter(expiry);
        }
    }

    private List<X509Certificate> ownRoots() throws Exception {
        return Pem.certificates(Files.readString(directory.resolve("pki/roots.crt")));
    }

    @Test
    void aRunningHandlerOutlivesItsRootCa(TestBroker broker) throws Exception {
        CompletableFuture<Delivery> started = new CompletableFuture<>();
        CountDownLatch proceed = new CountDownLatch(1);

        try (WaxwingClient client =
                withOwnFiles(broker).enrollmentToken(createToken(broker, "1h")).build()) {
            Fixtures.fill(client, GroupSettings.defaults().maxDeliver(1), "slow");
            Worker worker = client.consume("workers", delivery -> {
                started.complete(delivery);
                proceed.await();
            });
            Delivery delivery = started.join();
            X509Certificate oldRoot = ownRoots().get(0);
            Instant oldExpiry = client.connect().expires();

            X509Certificate issuer = rotate(broker, "--root");
            Cli.run(broker, "cert", "renew");
            eventually(() -> assertThat(client.connect().expires()).isAfter(oldExpiry));
            assertThat(ownCertificate().getIssuerX500Principal()).isEqualTo(issuer.getSubjectX500Principal());
            assertThat(ownRoots()).hasSize(2);

            // Without --force, the command would wait two minutes for idle agents.
            String pki = pkiOf(broker).toString();
            eventually(() -> assertThat(Cli.run(broker, "pki", "status", pki)).doesNotContain("its certificate is"));
            Cli.run(broker, "pki", "retire", pki, "--force");
            eventually(() -> assertThat(ownRoots()).hasSize(1).doesNotContain(oldRoot));

            assertThat(delivery.isCanceled()).isFalse();
            proceed.countDown();
            worker.close();
        }

        try (WaxwingClient restarted = withOwnFiles(broker).build()) {
            assertThat(restarted.groups().describe("workers").lag())
                    .isEqualTo(new GroupInfo.Lag(0, Duration.ZERO, 0, false));
        }
    }

    @Test
    void anOidcTokenIsExchangedAgainBeforeItsCertificateEnds(TestBroker broker, WaxwingClient admin) throws Exception {
        KeyPairGenerator generator = KeyPairGenerator.getInstance("RSA");
        generator.initialize(2048);
        KeyPair issuer = generator.generateKeyPair();
        String identity = trustIssuer(broker, admin.connect().identity(), (RSAPublicKey) issuer.getPublic());

        Path tokenFile = directory.resolve("token");
        ClientBuilder builder = WaxwingClient.builder()
                .servers(broker.servers())
                .tokenFile(tokenFile)
                .caFile(Path.of(broker.environment().get("WAXWING_CA")));
        try (WaxwingClient client = builder.build()) {
            Files.writeString(tokenFile, "another secret");
            assertThat(assertFails(WaxwingException.class, ErrorCode.OPTIONS, client::connect))
                    .hasMessageContaining("only a JWT");

            Files.writeString(tokenFile, jwt(issuer.getPrivate(), "stranger"));
            assertFails(WaxwingException.class, ErrorCode.DENIED, client::connect);

            Files.writeString(tokenFile, jwt(issuer.getPrivate(), "pod") + "\n");
            ConnectionInfo first = client.connect();
            assertThat(first.identity()).isEqualTo(identity);

            eventually(() -> assertThat(client.connect().expires()).isAfter(first.expires()));
            assertThat(Instant.now()).isBefore(first.expires());
            assertThat(directory.toFile().list()).containsExactly("token");
        }
    }

    /** Applies a policy with one OIDC rule, and returns the identity that it gives. */
    private String trustIssuer(TestBroker broker, String admin, RSAPublicKey key) throws Exception {
        String identity = admin.replaceFirst("/client/.*", "/apps/pod");
        byte[] modulus = key.getModulus().toByteArray();
        Path policy = Files.writeString(directory.resolve("policy.yaml"), """
                oidc:
                  - issuer: https://issuer.example.org
                    audience: mq
                    claims: {sub: [pod]}
                    identity: %s
                    lifetime: 1m
                    keys: '{"keys": [{"kty": "RSA", "kid": "k", "e": "AQAB", "n": "%s"}]}'
                bindings:
                  - identity: %s
                    allow: [{verbs: [admin]}]
                  - identity: %1$s
                    allow: [{verbs: [publish], topics: [orders]}]
                """.formatted(
                        identity, base64(Arrays.copyOfRange(modulus, 1, modulus.length)), admin));

        Cli.run(broker, "policy", "apply", "--yes", "--file", policy.toString());
        Files.delete(policy);
        return identity;
    }

    private static String jwt(PrivateKey key, String subject) throws GeneralSecurityException {
        long now = Instant.now().getEpochSecond();
        String claims = """
                {"iss": "https://issuer.example.org", "aud": "mq", "sub": "%s", "iat": %d, "exp": %d}
                """.formatted(subject, now, now + 3600);
        String signed =
                base64("{\"alg\": \"RS256\", \"kid\": \"k\"}".getBytes(UTF_8)) + "." + base64(claims.getBytes(UTF_8));

        Signature signer = Signature.getInstance("SHA256withRSA");
        signer.initSign(key);
        signer.update(signed.getBytes(UTF_8));
        return signed + "." + base64(signer.sign());
    }

    private static String base64(byte[] bytes) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
    }

    @Test
    void aSecondClientResumesTheSessionButOnlyUnderTheSameName(TestBroker broker, WaxwingClient first) {
        assertThat(first.connect().resumed()).isFalse();

        try (WaxwingClient second = broker.clientBuilder().build()) {
            assertThat(second.connect().resumed()).isTrue();
        }
        try (WaxwingClient misnamed =
                broker.clientBuilder().serverName("other.example.org").build()) {
            assertThat(assertFails(WaxwingException.class, ErrorCode.TLS, misnamed::connect))
                    .hasMessageContaining("not valid for the name other.example.org");
            assertThat(misnamed.state()).isEqualTo(ConnectionState.REFUSED);
        }
    }

    @Test
    void aCertificateFromAnotherCaIsRefusedAtEachAttempt(TestBroker broker) throws Exception {
        try (TestBroker other = TestBroker.start()) {
            ClientBuilder builder = other.clientBuilder()
                    .servers(broker.servers())
                    .caFile(Path.of(broker.environment().get("WAXWING_CA")));
            Settings settings = new SettingsResolver(builder, Map.of()).resolve();
            Credentials credentials = new FileCredentials(settings).load();
            Servers servers = new Servers(settings.servers());
            Server server = servers.configured(false).get(0);
            InetAddress address = InetAddress.getByName(server.host());
            Dialer dialer = new Dialer(settings, servers, "test", false);

            // The broker's close races with the rest of the client's handshake.
            for (int i = 0; i < 10; i++) {
                assertThat(assertFails(
                                WaxwingException.class,
                                ErrorCode.TLS,
                                () -> dialer.dial(new TlsSocket(), server, address, credentials)))
                        .hasMessageContaining("the broker refused this client");
            }
        }
    }

    @Test
    void aKeyThatAllUsersCanReadIsRefused(TestBroker broker) throws IOException {
        Path key = Files.copy(Path.of(broker.environment().get("WAXWING_KEY")), directory.resolve("open.key"));
        Files.setPosixFilePermissions(key, PosixFilePermissions.fromString("rw-r--r--"));

        try (WaxwingClient strict = broker.clientBuilder().keyFile(key).build();
                WaxwingClient lenient =
                        broker.clientBuilder().keyFile(key).anyKeyMode(true).build()) {
            assertThat(assertFails(WaxwingException.class, ErrorCode.OPTIONS, strict::connect))
                    .hasMessageContaining("chmod 600");
            assertThat(lenient.connect().identity()).startsWith("spiffe://");
        }
    }

    @Test
    void aRenewalThatWasCutShortLeavesAUsablePair(TestBroker broker) throws Exception {
        Path key = directory.resolve("me.key");
        Files.copy(
                Path.of(broker.environment().get("WAXWING_KEY")),
                directory.resolve("me.key.new"),
                StandardCopyOption.COPY_ATTRIBUTES);
        Files.writeString(key, PrivateKeys.generate());

        try (WaxwingClient client = broker.clientBuilder().keyFile(key).build()) {
            assertThat(client.connect().identity()).startsWith("spiffe://");
        }
    }

    @Test
    void laterStartsIgnoreWhatIsLeftOfTheToken(TestBroker broker) throws Exception {
        // Spring passes the placeholder on once its variable is removed.
        for (String token : List.of(createToken(broker, "1h"), "${BILLING_TOKEN}", "")) {
            try (WaxwingClient client =
                    withOwnFiles(broker).enrollmentToken(token).build()) {
                assertThat(client.connect().identity()).endsWith("/client/billing");
            }
        }
    }

    @Test
    void pemFromWindowsIsRead(TestBroker broker) throws IOException {
        List<String> texts = new ArrayList<>();
        for (String name : List.of("WAXWING_CERT", "WAXWING_KEY", "WAXWING_CA")) {
            String text = Files.readString(Path.of(broker.environment().get(name)));
            texts.add("\uFEFF" + text.strip().replace("\n", "\r\n"));
        }

        try (WaxwingClient client = broker.clientBuilder()
                .certPem(texts.get(0))
                .keyPem(texts.get(1))
                .caPem(texts.get(2))
                .build()) {
            assertThat(client.connect().identity()).startsWith("spiffe://");
        }
    }

    private String problemWithRoots(TestBroker broker, byte[] content) throws IOException {
        Path file = Files.write(directory.resolve("roots.crt"), content);
        try (WaxwingClient client = broker.clientBuilder().caFile(file).build()) {
            return assertFails(WaxwingException.class, ErrorCode.OPTIONS, client::connect)
                    .getMessage();
        }
    }

    @Test
    void aCaFileThatIsCutOffOrNotPemNamesItsFault(TestBroker broker) throws IOException {
        String root = Files.readString(Path.of(broker.environment().get("WAXWING_CA")));

        assertThat(problemWithRoots(broker, (root + root.substring(0, 100)).getBytes(UTF_8)))
                .contains("roots.crt", "incomplete");
        assertThat(problemWithRoots(broker, root.getBytes(UTF_16))).contains("roots.crt", "UTF-16");
    }
}
