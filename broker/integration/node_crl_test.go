package integration

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

func TestOnlyANewNodeWaitsForItsRevocationLists(t *testing.T) {
	issuer := identitytest.Mint(t, identitytest.Odd{IsCA: true, NoUsages: true})
	template := &x509.RevocationList{Number: big.NewInt(1), NextUpdate: time.Now().Add(time.Hour)}
	list, err := x509.CreateRevocationList(rand.Reader, template, issuer.Leaf, issuer.PrivateKey.(crypto.Signer))
	wantError(t, err, nil)

	var hangs atomic.Bool
	var ended atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if hangs.Load() {
			<-r.Context().Done()
		}

		ended.Add(1)
		w.Write(list)
	}))
	defer server.Close()

	nodes := brokertest.NewCluster(t, brokertest.Options{})
	o := nodes.NodeOptions("n1")
	o.Source = nil
	o.Identity = identityOf(nodes.PKI.Save("own", nodes.PKI.Broker("n1")))

	for _, start := range []struct {
		name, path string
		hangs      bool
		ended      int32
	}{
		{"the first start", "/a", false, 1},
		{"a start with a new URL", "/b", false, 2},
		{"a restart while the CA hangs", "/b", true, 2},
	} {
		hangs.Store(start.hangs)
		o.Identity.CRLURLs = []string{server.URL + start.path}
		o.NewListener = func(network, address string) (net.Listener, error) {
			if got := ended.Load(); got != start.ended {
				t.Errorf("at %s, a port was opened after %d requests had ended, want %d", start.name, got, start.ended)
			}
			return net.Listen(network, address)
		}

		n, err := nodes.Open(t.Context(), o)
		if err != nil {
			t.Fatalf("%s: %v", start.name, err)
		}

		wantError(t, n.Stop(), nil)
	}
}
