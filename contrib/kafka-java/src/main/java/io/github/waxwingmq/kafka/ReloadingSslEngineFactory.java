package io.github.waxwingmq.kafka;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.X509Certificate;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import javax.net.ssl.SSLEngine;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.config.SslConfigs;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.auth.SslEngineFactory;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A class for {@code ssl.engine.factory.class} that reads the client's PEM files again for each new connection.
 *
 * <p>Kafka's own factory does the TLS, so all other {@code ssl.*} settings apply, and host names are verified. Changed
 * files get a new factory. Its cache of sessions is empty, so no connection resumes a session of the old certificate.
 */
public final class ReloadingSslEngineFactory implements SslEngineFactory {
    /** The setting that names the key's file, if the key is not in {@code ssl.keystore.location}. */
    public static final String KEY_LOCATION_CONFIG = "ssl.key.location";

    private static final Logger LOG = LoggerFactory.getLogger(ReloadingSslEngineFactory.class);
    private static final Pattern END_OF_PEM = Pattern.compile("-----END [A-Z0-9 ]+-----\\s*\\z");

    // All are guarded by this.
    private Map<String, ?> configs;
    private Path chainFile;
    private Path keyFile;
    private Path rootsFile;
    private Map<String, Password> loaded; // the contents of the files from which the factory was built
    private DefaultSslEngineFactory factory;
    private Instant expiry;
    private String lastWarning;

    @Override
    public synchronized void configure(Map<String, ?> configs) {
        this.configs = new HashMap<>(configs);
        chainFile = location(SslConfigs.SSL_KEYSTORE_LOCATION_CONFIG);
        keyFile = configs.get(KEY_LOCATION_CONFIG) == null ? chainFile : location(KEY_LOCATION_CONFIG);
        rootsFile = location(SslConfigs.SSL_TRUSTSTORE_LOCATION_CONFIG);
        load();
    }

    private Path location(String setting) {
        if (configs.get(setting) == null) {
            throw new ConfigException(getClass().getSimpleName() + " needs a PEM file in " + setting);
        }
        return Path.of(configs.get(setting).toString());
    }

    @Override
    public synchronized SSLEngine createClientSslEngine(String host, int port, String endpointIdentification) {
        try {
            load();
        } catch (KafkaException e) { // A renewal may be under way, and a failed handshake ends many programs.
            warn("Keeping the previous certificate and roots: " + e.getMessage());
        }
        if (expiry.isBefore(Instant.now())) {
            LOG.error("The certificate from {} expired at {}, and there is no usable renewal", chainFile, expiry);
        }
        return factory.createClientSslEngine(host, port, endpointIdentification);
    }

    private void warn(String text) {
        if (!text.equals(lastWarning)) {
            LOG.warn(text);
        }
        lastWarning = text;
    }

    /** Replaces the factory if the files have changed. If they are not usable, it throws and changes nothing. */
    private void load() {
        Password chain = read(chainFile);
        Map<String, Password> contents = Map.of(
            SslConfigs.SSL_KEYSTORE_CERTIFICATE_CHAIN_CONFIG, chain,
            SslConfigs.SSL_KEYSTORE_KEY_CONFIG, keyFile.equals(chainFile) ? chain : read(keyFile),
            SslConfigs.SSL_TRUSTSTORE_CERTIFICATES_CONFIG, read(rootsFile));
        if (contents.equals(loaded)) {
            return;
        }
        Map<String, Object> settings = new HashMap<>(configs);
        settings.remove(SslConfigs.SSL_KEYSTORE_LOCATION_CONFIG);
        settings.remove(SslConfigs.SSL_TRUSTSTORE_LOCATION_CONFIG);
        settings.put(SslConfigs.SSL_KEYSTORE_TYPE_CONFIG, "PEM");
        settings.put(SslConfigs.SSL_TRUSTSTORE_TYPE_CONFIG, "PEM");
        settings.putAll(contents);
        var next = new DefaultSslEngineFactory();
        try {
            next.configure(settings);
            expiry = certificateOfKey(next.keystore()).getNotAfter().toInstant();
        } catch (GeneralSecurityException | KafkaException e) {
            throw new KafkaException(String.format("load the certificate %s, the key %s and the roots %s: %s",
                chainFile, keyFile, rootsFile, e.getMessage()), e);
        }
        factory = next;
        loaded = contents;
        lastWarning = null;
        LOG.info("Loaded the certificate {}, which expires at {}", chainFile, expiry);
    }

    /** Refuses a file that ends early, because Kafka would use the complete blocks and ignore the rest. */
    private static Password read(Path file) {
        String text;
        try {
            text = Files.readString(file, StandardCharsets.ISO_8859_1);
        } catch (IOException e) {
            throw new KafkaException("read " + file + ": " + e, e);
        }
        if (!END_OF_PEM.matcher(text).find()) {
            throw new KafkaException(file + " does not end with a complete PEM block");
        }
        return new Password(text);
    }

    /** Returns the certificate if it belongs to the key. Kafka does not check that. */
    private X509Certificate certificateOfKey(KeyStore store) throws GeneralSecurityException {
        String alias = store.aliases().nextElement();
        var password = (Password) configs.get(SslConfigs.SSL_KEY_PASSWORD_CONFIG);
        var key = (PrivateKey) store.getKey(alias, password == null ? null : password.value().toCharArray());
        var certificate = (X509Certificate) store.getCertificate(alias);
        var signature = Signature.getInstance("SHA256with" + key.getAlgorithm().replace("EC", "ECDSA"));
        signature.initSign(key);
        byte[] signed = signature.sign();
        signature.initVerify(certificate.getPublicKey());
        if (!signature.verify(signed)) {
            throw new GeneralSecurityException("the key does not belong to the certificate");
        }
        return certificate;
    }

    @Override
    public SSLEngine createServerSslEngine(String host, int port) {
        throw new UnsupportedOperationException(getClass().getSimpleName() + " is only for clients");
    }

    @Override
    public boolean shouldBeRebuilt(Map<String, Object> nextConfigs) {
        return false;
    }

    @Override
    public Set<String> reconfigurableConfigs() {
        return Set.of();
    }

    @Override
    public synchronized KeyStore keystore() {
        return factory.keystore();
    }

    @Override
    public synchronized KeyStore truststore() {
        return factory.truststore();
    }

    @Override
    public void close() {
        // Kafka's factory holds only memory.
    }
}
