package tlstrace_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/tlstrace"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// serve accepts TLS connections until the test ends, and returns the address.
func serve(t *testing.T, conf *tls.Config) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s := tls.Server(c, conf)
			if s.Handshake() == nil {
				identity.Drain(s)
			}
			c.Close()
		}
	}()
	t.Cleanup(func() { l.Close(); <-done })
	return l.Addr().String()
}

func dial(t *testing.T, address string) net.Conn {
	t.Helper()
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// steps lists the messages of a trace: ">ClientHello" is from the client, "*" marks what was encrypted.
func steps(trace *tlstrace.Trace) (list []string) {
	for _, m := range trace.Messages {
		s := "<"
		if m.FromClient {
			s = ">"
		}
		if m.Encrypted {
			s += "*"
		}
		list = append(list, s+m.Name)
	}
	return list
}

// TestTLS13 traces a full handshake with a broker's configuration, and one that continues its session.
func TestTLS13(t *testing.T) {
	pki := identitytest.New(t)
	address := serve(t, pki.Source("n1").ServerConfig(identity.ClientPort))
	conf := pki.ClientConfig(pki.Client("orders"), identity.ALPNClient)
	conf.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	full, err := tlstrace.Handshake(t.Context(), dial(t, address), conf)
	if err != nil {
		t.Fatal(err)
	}

	want := []string{">ClientHello", "<ServerHello", "<ChangeCipherSpec", "<*EncryptedExtensions", "<*CertificateRequest",
		"<*Certificate", "<*CertificateVerify", "<*Finished", ">ChangeCipherSpec", ">*Certificate", ">*CertificateVerify",
		">*Finished", "<*NewSessionTicket"}
	if got := steps(full.Trace); !slices.Equal(got, want) {
		t.Errorf("messages\n%v, want\n%v", got, want)
	}
	if full.Trace.Resumed || full.Trace.Version != "TLS 1.3" {
		t.Errorf("%+v", full.Trace)
	}

	var text strings.Builder
	for _, m := range full.Trace.Messages {
		for _, f := range m.Fields {
			text.WriteString(f.Name + "=" + f.Value + "\n")
		}
	}

	for _, part := range []string{"spiffe://test.example/client/orders", "spiffe://test.example/broker/n1",
		"protocol (ALPN)=" + identity.ALPNClient, "key exchange=X25519MLKEM768"} {
		if !strings.Contains(text.String(), part) {
			t.Errorf("no %q in\n%s", part, text.String())
		}
	}

	resumed, err := tlstrace.Handshake(t.Context(), dial(t, address), conf)
	if err != nil {
		t.Fatal(err)
	}

	if got := steps(resumed.Trace); !resumed.Trace.Resumed || slices.Contains(got, "<*Certificate") ||
		resumed.Trace.Bytes(false) >= full.Trace.Bytes(false) {
		t.Errorf("resumed %v with %v, %d bytes for %d", resumed.Trace.Resumed, got, resumed.Trace.Bytes(false),
			full.Trace.Bytes(false))
	}
}

// TestRefused traces handshakes that either side ends.
func TestRefused(t *testing.T) {
	pki := identitytest.New(t)
	address := serve(t, pki.Source("n1").ServerConfig(identity.ClientPort))
	for name, change := range map[string]func(*tls.Config){
		"the client does not trust the server": func(c *tls.Config) { c.RootCAs = x509.NewCertPool() },
		"the server wants a certificate":       func(c *tls.Config) { c.Certificates, c.GetClientCertificate = nil, nil },
	} {
		conf := pki.ClientConfig(pki.Client("orders"), identity.ALPNClient)
		change(conf)
		c, err := tlstrace.Handshake(t.Context(), dial(t, address), conf)
		if err == nil || c == nil || c.Trace.Messages[len(c.Trace.Messages)-1].Name != "Alert" {
			t.Errorf("%s: %v %v", name, err, steps(c.Trace))
		}
	}
}

// slowConn delays everything that a server sends.
type slowConn struct {
	net.Conn
	delay time.Duration
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(b)
}

// TestRefusedFarAway: the refusal of a client's certificate comes after the handshake, however slow the connection is.
func TestRefusedFarAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := identitytest.New(t)
		server, other := pki.Source("n1").ServerConfig(identity.ClientPort), identitytest.New(t)
		var network memnet.Network
		l, err := network.Listen("n1")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()

		for name, c := range map[string]struct {
			client  *ca.Issued
			refused bool
		}{"ours": {pki.Client("orders"), false}, "another CA's": {other.Client("orders"), true}} {
			served := make(chan struct{})
			go func() {
				defer close(served)
				conn, err := l.Accept()
				if err != nil {
					t.Error(err)
					return
				}
				defer conn.Close()

				session := tls.Server(slowConn{conn, 2 * time.Second}, server)
				if session.Handshake() == nil {
					identity.Drain(session)
				}
			}()

			conn, err := network.DialContext(t.Context(), "", "n1")
			if err != nil {
				t.Fatal(err)
			}

			_, err = tlstrace.Handshake(t.Context(), conn, pki.ClientConfig(c.client, identity.ALPNClient))
			if (err != nil) != c.refused {
				t.Errorf("%s: %v", name, err)
			}
			<-served
		}
	})
}

// tls12 traces mutual TLS 1.2.
func tls12(t *testing.T) *tlstrace.Capture {
	t.Helper()
	c, err := tlstrace.HandshakeTLS12(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestTLS12: the messages come in the order of RFC 5246, section 7.3.
func TestTLS12(t *testing.T) {
	want := []string{">ClientHello", "<ServerHello", "<Certificate", "<ServerKeyExchange", "<CertificateRequest",
		"<ServerHelloDone", ">Certificate", ">ClientKeyExchange", ">CertificateVerify", ">ChangeCipherSpec", ">*Finished",
		"<NewSessionTicket", "<ChangeCipherSpec", "<*Finished"}
	c := tls12(t)
	got := slices.DeleteFunc(steps(c.Trace), func(s string) bool { return s == "<NewSessionTicket" })
	want = slices.DeleteFunc(want, func(s string) bool { return s == "<NewSessionTicket" })
	if !slices.Equal(got, want) {
		t.Errorf("messages\n%v, want\n%v", got, want)
	}
}

// TestPcap: tshark decrypts a saved capture and sees the same handshake messages.
func TestPcap(t *testing.T) {
	suite.Need(t, suite.Full)
	tshark, err := exec.LookPath("tshark")
	if err != nil {
		t.Skip("tshark is not installed")
	}

	pki := identitytest.New(t)
	address := serve(t, pki.Source("n1").ServerConfig(identity.ClientPort))
	tls13, err := tlstrace.Handshake(t.Context(), dial(t, address),
		pki.ClientConfig(pki.Client("orders"), identity.ALPNClient))
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []*tlstrace.Capture{tls13, tls12(t)} {
		file := filepath.Join(t.TempDir(), "handshake.pcapng")
		var b bytes.Buffer
		if err := c.WritePcap(&b); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, b.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}

		_, port, _ := net.SplitHostPort(c.Server.String())
		out, err := exec.CommandContext(context.Background(), tshark, "-r", file, "-d", "tcp.port=="+port+",tls",
			"-T", "fields", "-e", "tls.handshake.type").Output()
		if err != nil {
			t.Fatal(err)
		}

		got := strings.FieldsFunc(string(out), func(r rune) bool { return r == ',' || r == '\n' })
		var want []string
		for _, m := range c.Trace.Messages {
			if n := tlstrace.HandshakeType(m.Name); n != "" {
				want = append(want, n)
			}
		}

		if !slices.Equal(got, want) {
			t.Errorf("%s: tshark sees %v, want %v", c.Trace.Version, got, want)
		}
	}
}

// FuzzDecode: bytes from a server that lies end with an error, never with a panic.
func FuzzDecode(f *testing.F) {
	f.Add([]byte{22, 3, 3, 0, 5, 2, 0, 0, 1, 9}, true)
	f.Fuzz(func(_ *testing.T, data []byte, fromClient bool) {
		_, _ = tlstrace.Decode([]tlstrace.Segment{{FromClient: fromClient, Data: data}}, &tlstrace.Secrets{})
	})
}
