package integration

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// emptyList returns a revocation list of a new CA.
func emptyList(t *testing.T) []byte {
	issuer := identitytest.Mint(t, identitytest.Odd{IsCA: true, NoUsages: true})
	template := &x509.RevocationList{Number: big.NewInt(1), NextUpdate: time.Now().Add(time.Hour)}
	list, err := x509.CreateRevocationList(rand.Reader, template, issuer.Leaf, issuer.PrivateKey.(crypto.Signer))
	wantError(t, err, nil)
	return list
}

func TestOnlyANewNodeWaitsForItsRevocationLists(t *testing.T) {
	list := emptyList(t)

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

// TestNewNodeStaysClosedUntilEveryListArrives: one URL that fails is enough to let revoked clients in. Two URLs may
// offer the same list.
func TestNewNodeStaysClosedUntilEveryListArrives(t *testing.T) {
	suite.Need(t, suite.Full)
	list := emptyList(t)

	var failing atomic.Value // the paths that begin with this fail
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, failing.Load().(string)) {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.Write(list)
	}))
	defer server.Close()

	nodes := brokertest.NewCluster(t, brokertest.Options{})
	o := nodes.NodeOptions("n1")
	o.Source = nil
	o.Identity = identityOf(nodes.PKI.Save("own", nodes.PKI.Broker("n1")))
	o.Identity.CRLURLs = []string{server.URL + "/first", server.URL + "/mirror"}

	for _, start := range []struct {
		name, failing string
		waits         bool
	}{
		{"no URL answers", "/", true},
		{"one URL has never answered", "/mirror", true},
		{"the other URL answers", "/first", false},
		{"a restart in an outage", "/", false},
	} {
		failing.Store(start.failing)

		// The test gives up on a node once that says that it waits.
		ctx, giveUp := context.WithCancel(t.Context())
		o.Logger = slog.New(slog.NewTextHandler(onText{"the node waits until each URL", giveUp}, nil))

		n, err := nodes.Open(ctx, o)
		if err == nil {
			wantError(t, n.Stop(), nil)
		}
		if waited := errors.Is(err, context.Canceled); waited != start.waits || !waited && err != nil {
			t.Fatalf("%s: the start ends with the error %v; it should wait: %v", start.name, err, start.waits)
		}
		giveUp()
	}
}

// onText is a log that calls a function for each line with a text.
type onText struct {
	text string
	call func()
}

func (o onText) Write(line []byte) (int, error) {
	if strings.Contains(string(line), o.text) {
		o.call()
	}
	return len(line), nil
}
