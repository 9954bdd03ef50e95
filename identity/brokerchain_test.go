package identity_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const brokerHost = "n1.brokers.example"

// chainFlaws change the template of a root, an intermediate or a leaf. Not each of them is a fault in each place.
var chainFlaws = []func(*x509.Certificate){
	func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) },
	func(c *x509.Certificate) { c.NotAfter = time.Now().Add(5 * time.Minute) },
	func(c *x509.Certificate) { c.NotBefore = time.Now().Add(5 * time.Minute) },
	func(c *x509.Certificate) { c.IsCA = !c.IsCA },
	func(c *x509.Certificate) { c.MaxPathLenZero = c.IsCA },
	func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageDigitalSignature },
	func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} },
	func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageAny} },
	func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"brokers.example"} },
	func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"other.example"} },
	func(c *x509.Certificate) { c.ExcludedDNSDomains = []string{brokerHost} },
	func(c *x509.Certificate) { c.DNSNames = []string{"*.brokers.example"} },
	func(c *x509.Certificate) { c.DNSNames = []string{"other.example"} },
	func(c *x509.Certificate) { c.DNSNames, c.Subject.CommonName = nil, brokerHost },
}

// randomBrokerChain returns a root and a broker's certificate. About a third of them are valid.
func randomBrokerChain(t *testing.T, random *rand.Rand) (*authority, tls.Certificate) {
	maybeFlawed := func() func(*x509.Certificate) {
		if random.IntN(3) > 0 {
			return nil
		}
		return chainFlaws[random.IntN(len(chainFlaws))]
	}

	root := authorityOf(t, "root", nil, nil, maybeFlawed())
	intermediate := authorityOf(t, "intermediate", root, nil, maybeFlawed())
	cert := intermediate.leaf(identitytest.Odd{URIs: []string{"spiffe://" + identitytest.TrustDomain + "/broker/n1"},
		DNS: []string{brokerHost}, Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, Change: maybeFlawed()},
		intermediate)

	switch random.IntN(16) {
	case 0:
		cert.Certificate = cert.Certificate[:1]
	case 1:
		root = authorityOf(t, "root", nil, nil, nil)
	case 2:
		cert.PrivateKey = intermediate.key
	case 3, 4:
		at := random.IntN(2)
		corrupt := slices.Clone(cert.Certificate[at])
		corrupt[random.IntN(len(corrupt))] ^= 1 << random.IntN(8)
		cert.Certificate[at] = corrupt
	}
	return root, cert
}

// handshakeWith runs a client's handshake with a server, and reads its session ticket.
func handshakeWith(server *tls.Config, handshake func(net.Conn) (*tls.Conn, error)) (resumed bool, _ error) {
	near, far := memnet.Pipe()
	defer near.Close()
	go func() {
		conn := tls.Server(far, server)
		defer conn.Close()
		_ = conn.Handshake() // The client's result is the one that counts.
	}()

	conn, err := handshake(near)
	if err != nil {
		return false, err
	}
	_, err = io.ReadAll(conn)
	return conn.ConnectionState().DidResume, err
}

// TestHandshakeAgreesWithCryptoTLS compares Handshake with a client in which crypto/tls verifies the chain as well.
// Each chain is tried with a cold cache, a warm one and a resumed session, and again when ten minutes have passed.
func TestHandshakeAgreesWithCryptoTLS(t *testing.T) {
	random := rand.New(rand.NewPCG(suite.Seed(t), 0))
	synctest.Test(t, func(t *testing.T) {
		outcomes := map[string]int{}
		for number := range 100 {
			root, cert := randomBrokerChain(t, random)
			server := &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{identity.ALPNClient}}

			own := identitytest.Mint(t, identitytest.Odd{URIs: []string{ordersID}})
			key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
			if err != nil {
				t.Fatal(err)
			}
			open := func(sessions bool) *identity.ClientSource {
				source, err := identity.OpenClient(identity.ClientOptions{CertPEM: pemOf("CERTIFICATE", own.Leaf.Raw),
					KeyPEM: pemOf("PRIVATE KEY", key), CAPEM: pemOf("CERTIFICATE", root.cert.Raw), Sessions: sessions})
				if err != nil {
					t.Fatal(err)
				}
				return source
			}

			source := open(true)
			for range 2 {
				_, want := handshakeWith(server, func(raw net.Conn) (*tls.Conn, error) {
					conn := tls.Client(raw, open(false).Config(brokerHost))
					return conn, conn.Handshake()
				})

				for _, full := range []bool{true, true, false} {
					ctx := identity.WithHandshakeMode(t.Context(), identity.HandshakeMode{Full: full})
					resumed, got := handshakeWith(server, func(raw net.Conn) (*tls.Conn, error) {
						return source.Handshake(ctx, raw, brokerHost)
					})
					if fmt.Sprint(got) != fmt.Sprint(want) {
						t.Errorf("chain %d, resumed %t: got %v, want %v", number, resumed, got, want)
					}
					outcomes[fmt.Sprintf("accepted %t, resumed %t", got == nil, resumed)]++
				}
				time.Sleep(10 * time.Minute)
			}
		}

		if len(outcomes) != 3 {
			t.Errorf("got the outcomes %v, want refused, full and resumed handshakes", outcomes)
		}
	})
}
