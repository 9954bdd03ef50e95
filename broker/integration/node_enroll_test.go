package integration

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var orders = admin.TokenSpec{Identity: "orders"}

// TestTokenWorksOnce sends one token to two issuing nodes at the same time.
func TestTokenWorksOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		token := c.token("admin", orders)
		wantError(t, client.Enroll(t.Context(), c.service("n3"), token), client.ErrNoIssuer)
		winner, loser := c.service("n3", "n1"), c.service("n2")
		other := make(chan error)
		go func() { other <- client.Enroll(t.Context(), loser, token) }()
		won, lost := client.Enroll(t.Context(), winner, token), <-other
		if won != nil {
			winner, won, lost = loser, lost, won
		}

		wantError(t, won, nil)
		wantError(t, lost, client.ErrDenied)
		wantError(t, c.publish(winner), nil)
		if list := c.issued(); len(list) != 1 ||
			list[serial(t, winner.CertFile)].Identity != "spiffe://test.example/client/orders" {
			t.Errorf("issued: %+v", list)
		}
	})
}

func TestUnusableTokens(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		enroll := func(token string) error { return client.Enroll(t.Context(), c.service("n1"), token) }
		expired := c.token("admin", admin.TokenSpec{Identity: "orders", TTL: time.Second})
		ofRevoked, ofDemoted := c.token("mallory", orders), c.token("former", orders)
		forRevoked := c.token("admin", admin.TokenSpec{Identity: "mallory"})
		good, _ := identity.ParseToken(c.token("admin", orders))
		time.Sleep(2 * time.Second)
		c.revoke(admin.Revocation{Identity: "spiffe://test.example/client/mallory"})
		wantError(t, enroll(expired), client.ErrDenied)
		wantError(t, enroll(ofRevoked), client.ErrDenied)
		wantError(t, enroll(forRevoked), client.ErrRevoked)

		wantError(t, c.asAdmin("admin", func(conn *client.Client) error {
			_, err := admin.New(conn).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(
				`bindings: [{identity: "spiffe://test.example/client/*", allow: [{verbs: [admin]}]},
  {identity: "spiffe://test.example/client/admin",
   allow: [{verbs: [issue], identities: ["spiffe://test.example/>"]}]}]`)})
			return err
		}), nil)

		wantError(t, enroll(ofDemoted), client.ErrDenied)
		wantError(t, enroll(good.Text()[:50]), client.ErrOptions)
		wantText(t, enroll(identity.Token{Secret: good.Secret}.Text()), "its root is not the one that the token names")
		stolenHash := identity.Token{Secret: good.Hash(), Root: good.Root}.Text()
		began := time.Now()
		for range 30 {
			wantError(t, enroll(stolenHash), client.ErrDenied)
		}
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("30 guesses took %v, want 20 at once and then two a second", took)
		}

		wantError(t, enroll(good.Text()), nil)
	})
}

func TestManyServicesEnrolFromOneAddress(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		var services sync.WaitGroup
		for range 60 {
			o, token := c.service("n1"), c.token("admin", orders)
			services.Go(func() {
				if err := client.Enroll(t.Context(), o, token); err != nil {
					t.Error(err)
				}
			})
		}
		services.Wait()
	})
}

func TestInvalidTokenSpecs(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		wantError(t, c.asAdmin("admin", func(conn *client.Client) error {
			for _, spec := range []admin.TokenSpec{
				{}, {Identity: "../broker/n1"}, {Identity: "spiffe://test.example/broker/n1"},
				{Identity: "spiffe://other.example/client/a"}, {Identity: "dns:a"}, {Identity: strings.Repeat("a", 5000)},
				{Identity: "a", Hosts: one}, {Identity: "a", Broker: true},
				{Identity: "a", Broker: true, Hosts: []string{"*.example"}},
				{Identity: "a", TTL: -1}, {Identity: "a", TTL: 2 * day}, {Identity: "a", Lifetime: 400 * day},
			} {
				if _, err := admin.New(conn).Certificates().CreateToken(t.Context(), spec); !errors.Is(err, client.ErrInvalid) {
					t.Errorf("%+v: %v", spec, err)
				}
			}
			return nil
		}), nil)
	})
}

// TestLyingEnrolment speaks the protocol without the client library.
func TestLyingEnrolment(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		token, _ := identity.ParseToken(c.token("admin", orders))
		request := func(csr []byte) []byte {
			return protocol.AppendFrame(nil, &protocol.CertRequest{Secret: token.Secret, CSR: csr}, 0)
		}
		hello := protocol.AppendFrame(nil, &protocol.Hello{Versions: []uint64{protocol.Version}}, 0)
		greedy := greedyCSR(t, elliptic.P256())
		unsigned := bytes.Clone(greedy)
		unsigned[len(unsigned)-1]++
		for name, frames := range map[string][]byte{"HELLO": hello, "huge": {0x7f, 0, 0, 0}, "silence": nil,
			"no CSR": request(nil), "unsigned": request(unsigned), "weak": request(greedyCSR(t, elliptic.P224()))} {
			if got := c.exchange(token.Config("n1"), frames); len(got) != 1 || got[0].Kind() != protocol.KindRefused {
				t.Errorf("%s: %+v", name, got)
			}
		}
		both := token.Config("n1")
		both.NextProtos = []string{identity.ALPNEnroll, identity.ALPNClient}
		both.VerifyConnection = nil
		if got := c.exchange(both, hello); len(got) != 0 {
			t.Errorf("HELLO without a certificate: %+v", got)
		}
		foreign := identitytest.New(t).Client("orders").TLS()
		renewal := &tls.Config{RootCAs: c.pki.Roots(), ServerName: "n1", NextProtos: []string{identity.ALPNRenew},
			Certificates: []tls.Certificate{foreign}}
		if got := c.exchange(renewal, request(greedy)); len(got) != 1 || got[0].Kind() != protocol.KindRefused {
			t.Errorf("renewal of another CA's certificate: %+v", got)
		}

		got := c.exchange(token.Config("n1"), append(request(greedy), hello...))
		if len(got) != 1 || got[0].Kind() != protocol.KindCertIssued {
			t.Fatalf("two requests: %+v", got)
		}
		chain, err := identity.ParseCertificates("answer", got[0].(*protocol.CertIssued).Chain)
		wantError(t, err, nil)
		if l := chain[0]; len(l.URIs) != 1 || l.URIs[0].Path != "/client/orders" || len(l.DNSNames) > 0 {
			t.Errorf("issued for %v and %v", l.URIs, l.DNSNames)
		}
	})
}

// greedyCSR asks for the names of a node.
func greedyCSR(t *testing.T, curve elliptic.Curve) []byte {
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	wantError(t, err, nil)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: one,
		URIs: []*url.URL{{Scheme: "spiffe", Host: identitytest.TrustDomain, Path: "/broker/n1"}}}, key)
	wantError(t, err, nil)
	return csr
}

// exchange sends bytes to n1, and returns all answers.
func (c *issuingCluster) exchange(config *tls.Config, frames []byte) (answers []protocol.Message) {
	raw, err := c.network.DialContext(c.t.Context(), "tcp", "n1:7420")
	wantError(c.t, err, nil)
	defer raw.Close()

	conn := tls.Client(raw, config)
	conn.Write(frames)
	for in := protocol.NewFrameReader(conn, 1<<20); ; {
		body, err := in.Next()
		if err != nil {
			return answers
		}
		_, m, err := protocol.Decode(bytes.Clone(body))
		wantError(c.t, err, nil)
		answers = append(answers, m)
	}
}

// TestTokenIsNotSentToImpostors: the root is public, so a server may present it without having a certificate from it.
func TestTokenIsNotSentToImpostors(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		token := c.token("admin", orders)
		l, err := c.network.Listen("localhost:7420")
		wantError(t, err, nil)
		defer l.Close()

		for _, cert := range []tls.Certificate{identitytest.New(t).Broker("n1").TLS(), c.pki.Client("n1").TLS()} {
			cert.Certificate = append(cert.Certificate, leaf(t, c.files["n1"].CA).Raw)
			heard := make(chan []byte)
			go func() {
				raw, _ := l.Accept()
				b, _ := io.ReadAll(tls.Server(raw, &tls.Config{Certificates: []tls.Certificate{cert},
					NextProtos: []string{identity.ALPNEnroll}}))
				heard <- b
			}()

			if err := client.Enroll(t.Context(), c.service("localhost"), token); len(<-heard) > 0 || err == nil {
				t.Errorf("the server got a request; error %v", err)
			}
		}
	})
}

func wantText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}
