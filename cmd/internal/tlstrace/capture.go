package tlstrace

import (
	"cmp"
	"context"
	"crypto/fips140"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

// ticketWait is the least time for which a client keeps reading after its handshake. The server may still send session
// tickets, or the reason why it refuses the client's certificate.
const ticketWait = 300 * time.Millisecond

// ErrFIPS says that a handshake has succeeded, but that its Trace has no messages.
var ErrFIPS = errors.New("GODEBUG=fips140=only does not allow decrypting a recorded handshake; " +
	"run this command without that setting")

// Capture is a recorded handshake.
type Capture struct {
	Trace    *Trace
	Segments []Segment
	Secrets  *Secrets
	Client   netip.AddrPort
	Server   netip.AddrPort
}

// Handshake does a TLS handshake as a client over conn, and closes the connection. conf gets its own KeyLogWriter.
// There is a capture whenever the server sent anything, even if the handshake or its decoding failed.
func Handshake(ctx context.Context, conn net.Conn, conf *tls.Config) (*Capture, error) {
	defer conn.Close()

	// Record the encrypted bytes below TLS, and collect the secrets with which Decode can decrypt them.
	r := &recorder{Conn: conn}
	c := &Capture{Secrets: &Secrets{}, Client: addressOf(conn.LocalAddr()), Server: addressOf(conn.RemoteAddr())}
	conf = conf.Clone()
	conf.KeyLogWriter = c.Secrets

	session := tls.Client(r, conf)
	began := time.Now()
	err := session.HandshakeContext(ctx)
	if err == nil {
		// In TLS 1.3, session tickets and a refusal of the client's certificate arrive after the handshake. That took at
		// least one round trip, and they take another one.
		err = readRest(session, max(ticketWait, 2*time.Since(began)))
	}

	c.Segments = r.recorded()
	if len(c.Segments) == 0 {
		return nil, err
	}

	// Strict FIPS mode does not allow decrypting the recording, so report only what package tls knows.
	if fips140.Enforced() {
		state := session.ConnectionState()
		c.Trace = &Trace{Version: tls.VersionName(state.Version), CipherSuite: tls.CipherSuiteName(state.CipherSuite)}
		return c, cmp.Or(err, ErrFIPS)
	}

	// A failed handshake is decoded as far as it got. Its own error says more than an error of decoding.
	var decodeErr error
	c.Trace, decodeErr = Decode(c.Segments, c.Secrets)
	if err != nil {
		return c, err
	}
	return c, decodeErr
}

// readRest reads what the server sends in the given time after the handshake. In TLS 1.3 the server checks the client's
// certificate only then.
func readRest(c *tls.Conn, wait time.Duration) error {
	if err := c.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return err
	}
	_, err := c.Read(make([]byte, 1))
	if timeout, ok := errors.AsType[net.Error](err); errors.Is(err, io.EOF) || ok && timeout.Timeout() {
		return nil
	}
	return err
}

func addressOf(a net.Addr) netip.AddrPort {
	p, err := netip.ParseAddrPort(a.String())
	if err != nil { // not TCP
		return netip.AddrPortFrom(netip.IPv4Unspecified(), 0)
	}
	return p
}

// HandshakeTLS12 does a handshake of mutual TLS 1.2 between a client and a server that it starts on loopback. Their
// certificates are from a CA that it creates in memory.
func HandshakeTLS12(ctx context.Context) (*Capture, error) {
	client, server, err := configsTLS12()
	if err != nil {
		return nil, fmt.Errorf("tls 1.2: %w", err)
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("tls 1.2: %w", err)
	}
	defer l.Close()

	served := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			defer conn.Close()
			err = tls.Server(conn, server).HandshakeContext(ctx)
		}
		served <- err
	}()

	conn, err := new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	if err != nil {
		return nil, fmt.Errorf("tls 1.2: %w", err)
	}

	c, err := Handshake(ctx, conn, client)
	return c, errors.Join(err, <-served)
}

// configsTLS12 makes the configurations of both sides.
func configsTLS12() (client, server *tls.Config, err error) {
	authority, err := ca.New("example.org")
	if err != nil {
		return nil, nil, err
	}

	broker, err := authority.Issue(ca.Request{Name: "server", Role: identity.RoleBroker, DNS: []string{"localhost"}})
	if err != nil {
		return nil, nil, err
	}

	orders, err := authority.Issue(ca.Request{Name: "client"})
	if err != nil {
		return nil, nil, err
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority.RootsPEM())
	client = &tls.Config{MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS12, RootCAs: roots,
		ServerName: "localhost", Certificates: []tls.Certificate{orders.TLS()}}
	server = &tls.Config{MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS12, ClientCAs: roots,
		ClientAuth: tls.RequireAndVerifyClientCert, Certificates: []tls.Certificate{broker.TLS()}}
	return client, server, nil
}
