package io.github.waxwingmq.client.internal;

import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.TrustManager;
import javax.net.ssl.X509ExtendedKeyManager;
import javax.net.ssl.X509ExtendedTrustManager;
import org.jspecify.annotations.Nullable;

/** Builds JSSE contexts from certificates in memory, and shares their TLS sessions within the process. */
public final class TlsContexts {
    private static final int SHARED_MAX = 256;

    /** Guarded by itself. The least recently used entry is first. */
    private static final Map<String, Shared> SHARED = new LinkedHashMap<>(16, 0.75f, true);

    private TlsContexts() {}

    /** Checks a server's certificates, and returns the verified chain. */
    public interface Verifier {
        List<X509Certificate> verify(List<X509Certificate> presented) throws CertificateException;
    }

    private record Shared(SSLContext context, Trust trust) {}

    /**
     * Returns the context for an ID, which must cover the key, the chain and all inputs of the verifier. JSSE verifies
     * nothing when it resumes a session, so a context is dropped once a chain that it has verified expires.
     */
    public static SSLContext shared(String id, List<X509Certificate> chain, PrivateKey key, Verifier verifier)
            throws GeneralSecurityException {
        synchronized (SHARED) {
            Shared known = SHARED.get(id);
            if (known != null
                    && System.currentTimeMillis()
                            < known.trust().firstExpiryMillis.get()) {
                return known.context();
            }

            Trust trust = new Trust(verifier);
            SSLContext context = create(new KeyManager[] {new ClientKey(chain, key)}, trust);
            SHARED.put(id, new Shared(context, trust));
            if (SHARED.size() > SHARED_MAX) {
                SHARED.remove(SHARED.keySet().iterator().next());
            }
            return context;
        }
    }

    /** Returns a context without sessions to resume. */
    public static SSLContext fresh(List<X509Certificate> chain, PrivateKey key, Verifier verifier)
            throws GeneralSecurityException {
        return create(new KeyManager[] {new ClientKey(chain, key)}, new Trust(verifier));
    }

    /** Returns a context without a client certificate, for enrollment. */
    public static SSLContext anonymous(Verifier verifier) throws GeneralSecurityException {
        return create(new KeyManager[0], new Trust(verifier));
    }

    private static SSLContext create(KeyManager[] keys, Trust trust) throws GeneralSecurityException {
        SSLContext context = SSLContext.getInstance("TLSv1.3");
        context.init(keys, new TrustManager[] {trust}, null);
        return context;
    }

    private static final class Trust extends X509ExtendedTrustManager {
        final AtomicLong firstExpiryMillis = new AtomicLong(Long.MAX_VALUE);
        private final Verifier verifier;

        Trust(Verifier verifier) {
            this.verifier = verifier;
        }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String authType) throws CertificateException {
            for (X509Certificate link : verifier.verify(List.of(chain))) {
                firstExpiryMillis.accumulateAndGet(Certificates.notAfter(link).toEpochMilli(), Math::min);
            }
        }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String authType, Socket socket)
                throws CertificateException {
            checkServerTrusted(chain, authType);
        }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String authType, SSLEngine engine)
                throws CertificateException {
            checkServerTrusted(chain, authType);
        }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String authType) throws CertificateException {
            throw new CertificateException("this context accepts no connections");
        }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String authType, Socket socket)
                throws CertificateException {
            checkClientTrusted(chain, authType);
        }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String authType, SSLEngine engine)
                throws CertificateException {
            checkClientTrusted(chain, authType);
        }

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return new X509Certificate[0];
        }
    }

    /** Presents the certificate whichever CAs the broker names, so that a refusal states the real cause. */
    private static final class ClientKey extends X509ExtendedKeyManager {
        private static final String ALIAS = "client";

        private final List<X509Certificate> chain;
        private final PrivateKey key;

        ClientKey(List<X509Certificate> chain, PrivateKey key) {
            this.chain = chain;
            this.key = key;
        }

        @Override
        public @Nullable String chooseClientAlias(String[] keyTypes, Principal[] issuers, Socket socket) {
            return Arrays.asList(keyTypes).contains(key.getAlgorithm()) ? ALIAS : null;
        }

        @Override
        public String[] getClientAliases(String keyType, Principal[] issuers) {
            return new String[] {ALIAS};
        }

        @Override
        public X509Certificate[] getCertificateChain(String alias) {
            return chain.toArray(X509Certificate[]::new);
        }

        @Override
        public PrivateKey getPrivateKey(String alias) {
            return key;
        }

        @Override
        public @Nullable String chooseServerAlias(String keyType, Principal[] issuers, Socket socket) {
            return null;
        }

        @Override
        public String[] getServerAliases(String keyType, Principal[] issuers) {
            return new String[0];
        }
    }
}
