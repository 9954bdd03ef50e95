package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.BrokerVerifier;
import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.EOFException;
import java.io.FilterOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.net.UnknownHostException;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.cert.CertificateException;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;

/** A TLS 1.3 connection that carries frames. One thread may read while another writes, and any may close it. */
final class TlsSocket implements AutoCloseable {
    /** Records may have been stored under higher limits than the present ones. */
    private static final int FRAME_BYTES_MAX = 17 << 20;

    /** The payload of one TLS record. */
    private static final int BUFFER_BYTES = 16 << 10;

    private static final String ALERT = "Received fatal alert";
    private static final String WRONG_PROTOCOL = "no_application_protocol";

    private final TcpSocket tcp = new TcpSocket();
    private final AtomicBoolean heard = new AtomicBoolean();
    private InputStream in = InputStream.nullInputStream();
    private OutputStream out = OutputStream.nullOutputStream();

    /**
     * Ignores failed writes until the broker has sent a frame. A broker that refuses a certificate sends an alert and
     * closes while the client is still writing. JSSE would give up at that write, and never read the alert.
     */
    private static final class TcpSocket extends Socket {
        volatile boolean accepted;

        TcpSocket() {
            super(Proxy.NO_PROXY);
        }

        @Override
        public OutputStream getOutputStream() throws IOException {
            return new FilterOutputStream(super.getOutputStream()) {
                @Override
                public void write(byte[] bytes, int offset, int length) throws IOException {
                    try {
                        out.write(bytes, offset, length);
                    } catch (IOException e) {
                        // Otherwise a read follows, and fails with the better reason.
                        if (accepted) {
                            throw e;
                        }
                    }
                }
            };
        }
    }

    /** Returns the addresses of a server, beginning at a random one. */
    static List<InetAddress> resolve(Server server) {
        try {
            List<InetAddress> addresses = Arrays.asList(InetAddress.getAllByName(server.host()));
            Collections.rotate(addresses, ThreadLocalRandom.current().nextInt(addresses.size()));
            return addresses;
        } catch (UnknownHostException e) {
            throw new WaxwingException(ErrorCode.CONNECTION, "cannot resolve " + e.getMessage(), e);
        }
    }

    /** Connects and completes the handshake. The timeout also applies to each later read, until it is cleared. */
    void connect(InetSocketAddress address, SSLContext context, String serverName, String protocol, int timeoutMillis)
            throws IOException {
        tcp.setTcpNoDelay(true);
        tcp.setSoTimeout(timeoutMillis);
        tcp.connect(address, timeoutMillis);

        SSLSocket tls = (SSLSocket) context.getSocketFactory().createSocket(tcp, serverName, address.getPort(), true);
        SSLParameters parameters = tls.getSSLParameters();
        parameters.setProtocols(new String[] {"TLSv1.3"});
        parameters.setApplicationProtocols(new String[] {protocol});
        parameters.setServerNames(sniOf(serverName));
        tls.setSSLParameters(parameters);

        tls.startHandshake();
        if (!protocol.equals(tls.getApplicationProtocol())) {
            throw new SSLException(WRONG_PROTOCOL);
        }
        in = new BufferedInputStream(tls.getInputStream(), BUFFER_BYTES);
        out = new BufferedOutputStream(tls.getOutputStream(), BUFFER_BYTES);
    }

    private static List<SNIServerName> sniOf(String serverName) {
        try {
            return BrokerVerifier.isHostName(serverName) ? List.of(new SNIHostName(serverName)) : List.of();
        } catch (IllegalArgumentException e) {
            return List.of(); // JSSE refuses some names that DNS has, such as those with an underscore.
        }
    }

    void clearTimeout() throws IOException {
        tcp.setSoTimeout(0);
    }

    void send(Outbound frame, long id) throws IOException {
        write(frame.encode(id));
        flush();
    }

    void write(byte[] frame) throws IOException {
        out.write(frame);
    }

    void flush() throws IOException {
        out.flush();
    }

    Frames.Frame read() throws IOException {
        long length =
                Integer.toUnsignedLong(ByteBuffer.wrap(readFully(Integer.BYTES)).getInt());
        if (length == 0 || length > FRAME_BYTES_MAX) {
            throw new WaxwingException(ErrorCode.MALFORMED, "the broker sent a frame of " + length + " bytes");
        }

        tcp.accepted = true;
        return Frames.decode(readFully((int) length));
    }

    /** Returns whether any bytes have arrived since the last call. A part of a large frame counts. */
    boolean takeHeard() {
        return heard.getAndSet(false);
    }

    private byte[] readFully(int length) throws IOException {
        byte[] bytes = new byte[length];
        int filled = 0;
        while (filled < length) {
            int count = in.read(bytes, filled, length - filled);
            if (count < 0) {
                throw new EOFException("the broker closed the connection");
            }
            heard.lazySet(true);
            filled += count;
        }
        return bytes;
    }

    /** Closes only TCP, which never blocks. Closing TLS would wait for a writer that a frozen broker holds up. */
    @Override
    public void close() {
        try {
            tcp.close();
        } catch (IOException ignored) {
            // The socket is released anyway.
        }
    }

    static boolean isWrongProtocol(Exception failure) {
        return failure instanceof SSLException
                && String.valueOf(failure.getMessage()).contains(WRONG_PROTOCOL);
    }

    /** Tells a refused certificate from a network problem. JSSE shows the peer's alert only in its message. */
    static WaxwingException explain(Exception failure) {
        String message = failure.getMessage() == null ? failure.toString() : failure.getMessage();
        if (failure instanceof GeneralSecurityException) {
            return Settings.invalid("set up TLS", failure);
        }
        if (failure.getCause() instanceof CertificateException cause) {
            return tlsError("this client refused the server: " + cause.getMessage(), failure);
        }
        if (isWrongProtocol(failure) || message.contains("unrecognized SSL message")) {
            return tlsError("this is not a Waxwing port for clients", failure);
        }
        if (message.contains(ALERT) && !message.contains("internal_error")) {
            return tlsError("the broker refused this client: " + message, failure);
        }
        return new WaxwingException(ErrorCode.CONNECTION, message, failure);
    }

    private static WaxwingException tlsError(String problem, Exception cause) {
        return new WaxwingException(ErrorCode.TLS, problem + "; run 'waxwing doctor'", cause);
    }
}
