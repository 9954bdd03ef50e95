import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Works on the jobs of a consumer group through the HTTPS API, with retries and dead letters. See ../README.md. */
public class Worker {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final String[] nodes = System.getenv().getOrDefault("WAXWING_API", "https://localhost:7422").split(",");
    private final HttpClient http;
    private final String group;
    private int node;

    /** Says that a job can never succeed, so that it becomes a dead letter at once. */
    static class Reject extends Exception {
        Reject(String reason) {
            super(reason);
        }
    }

    public static void main(String[] args) throws Exception {
        if (args.length != 1) {
            System.err.println("usage: Worker GROUP");
            System.exit(2);
        }

        new Worker(args[0]).run();
    }

    Worker(String group) throws IOException, GeneralSecurityException {
        this.group = group;
        this.http = HttpClient.newBuilder().sslContext(tls()).connectTimeout(Duration.ofSeconds(10)).build();
    }

    /** Does the work. It must end within the group's ack wait, and a job can come more than once. */
    static void handle(JsonNode job) throws Exception {
        String body = job.path("body").asText(); // A body that is not UTF-8 is in body_base64.
        int attempt = job.path("attempt").asInt();

        if (body.isEmpty() || body.equals("invalid")) {
            throw new Reject("this is not an order");
        }
        if (body.equals("broken") || (body.equals("flaky") && attempt == 1)) {
            throw new IOException("the bank does not answer");
        }

        System.out.println(body + " done in attempt " + attempt);
    }

    /** Takes one job at a time. If the process ends during a job, the broker delivers it again after the ack wait. */
    void run() throws IOException, InterruptedException {
        while (true) {
            for (JsonNode job : post("take?wait=20s", "").path("records")) {
                Map<String, String> outcome = attempt(job);
                JsonNode answer = post("settle", JSON.writeValueAsString(Map.of("leases", List.of(outcome))));

                // With the status 422, the result says why the lease was not settled.
                JsonNode error = answer.at("/results/0/error");
                if (error.isObject()) {
                    System.err.println("the job may come again: " + error);
                }
            }
        }
    }

    /** Handles a job, and returns what to tell the broker. The broker counts the attempts, and waits between them. */
    static Map<String, String> attempt(JsonNode job) {
        String lease = job.path("lease").asText();
        try {
            handle(job);
            return Map.of("lease", lease, "action", "ack");
        } catch (Exception e) {
            return Map.of("lease", lease, "action", e instanceof Reject ? "reject" : "nack", "reason", e.toString());
        }
    }

    /** Makes a call of the group. While the failure may pass, it tries one node after the other. */
    JsonNode post(String call, String body) throws IOException, InterruptedException {
        while (true) {
            URI uri = URI.create(nodes[node] + "/v1/groups/" + group + "/" + call);
            HttpRequest request = HttpRequest.newBuilder(uri)
                    .timeout(Duration.ofMinutes(1))
                    .POST(HttpRequest.BodyPublishers.ofString(body))
                    .build();

            try {
                HttpResponse<String> response = http.send(request, HttpResponse.BodyHandlers.ofString());
                if (response.statusCode() == 200 || response.statusCode() == 422) {
                    return JSON.readTree(response.body());
                }
                if (!List.of(429, 503, 504).contains(response.statusCode())) {
                    throw new IllegalStateException(uri + ": " + response.body());
                }

                System.err.println("trying again: " + uri + ": " + response.body());
            } catch (IOException e) {
                System.err.println("trying again: " + uri + ": " + e);
            }

            node = (node + 1) % nodes.length;
            Thread.sleep(1000);
        }
    }

    /** Reads the three PEM files once, so the worker needs a restart after each renewal. */
    static SSLContext tls() throws IOException, GeneralSecurityException {
        Certificate[] chain = certificates("WAXWING_CERT");
        String base64 = Files.readString(file("WAXWING_KEY")).replaceAll("-----.*-----", "");
        var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(base64));
        var key = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm()).generatePrivate(encoded);

        char[] noPassword = {};
        KeyStore own = emptyStore();
        own.setKeyEntry("worker", key, noPassword, chain);
        var keys = KeyManagerFactory.getInstance("PKIX");
        keys.init(own, noPassword);

        KeyStore roots = emptyStore();
        for (Certificate root : certificates("WAXWING_CA")) {
            roots.setCertificateEntry("root-" + roots.size(), root);
        }
        var trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(roots);

        SSLContext context = SSLContext.getInstance("TLSv1.3");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        return context;
    }

    static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }

    static Certificate[] certificates(String variable) throws IOException, GeneralSecurityException {
        var pem = new ByteArrayInputStream(Files.readAllBytes(file(variable)));
        return CertificateFactory.getInstance("X.509").generateCertificates(pem).toArray(new Certificate[0]);
    }

    static Path file(String variable) {
        String name = System.getenv(variable);
        if (name == null) {
            throw new IllegalStateException("set " + variable + " to the path of a PEM file");
        }
        return Path.of(name);
    }
}
