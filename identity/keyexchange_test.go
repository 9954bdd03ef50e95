package identity_test

import (
	"crypto/tls"
	"net"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// TestClientGeneratesOnlyTheHybridKey: a broker needs no second ClientHello, and a server without a hybrid key exchange
// still gets the curve that crypto/tls would prefer.
func TestClientGeneratesOnlyTheHybridKey(t *testing.T) {
	pki := identitytest.New(t)
	files := pki.ClientFiles("orders")
	client, err := identity.OpenClient(identity.ClientOptions{CertFile: files.Cert, KeyFile: files.Key, CAFile: files.CA})
	if err != nil {
		t.Fatal(err)
	}

	broker := pki.Source("n1").ServerConfig(identity.ClientPort)
	classical := broker.Clone()
	classical.GetConfigForClient = nil
	classical.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384}

	for _, test := range []struct {
		server  *tls.Config
		want    tls.CurveID
		retries bool
	}{
		{broker, tls.X25519MLKEM768, false},
		{classical, tls.CurveP384, true},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		var serving sync.WaitGroup
		serving.Go(func() {
			if raw, err := l.Accept(); err == nil {
				_ = tls.Server(raw, test.server).HandshakeContext(t.Context()) // The client reports a failure.
				_ = raw.Close()
			}
		})

		raw, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		conn, err := client.Handshake(t.Context(), raw, "localhost")
		if err != nil {
			t.Fatal(err)
		}
		serving.Wait()
		_ = raw.Close()
		_ = l.Close()

		if got := conn.ConnectionState(); got.CurveID != test.want || got.HelloRetryRequest != test.retries {
			t.Errorf("got %v, retried: %v; want %v, retried: %v", got.CurveID, got.HelloRetryRequest, test.want, test.retries)
		}
	}
}
