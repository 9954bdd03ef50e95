package identity_test

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
)

// newNodes returns a function that starts a node which has the secret of its cluster, and has never seen a client.
func newNodes(pki *identitytest.PKI) func() *identity.Source {
	secrets := shared(identity.NewTicketSecret())
	return func() *identity.Source {
		s := pki.Source("n1")
		s.SetTicketSecrets(secrets)
		return s
	}
}

// ticket returns the client's latest ticket, and its own half of the session.
func (r *resumingClient) ticket() ([]byte, *tls.SessionState) {
	r.t.Helper()
	cached, _ := r.config.ClientSessionCache.Get(r.config.ServerName)
	ticket, session, err := cached.ResumptionState()
	if ticket == nil {
		r.t.Fatalf("no ticket: %v", err)
	}
	return ticket, session
}

// trafficConn counts the bytes of both directions.
type trafficConn struct {
	net.Conn
	bytes int
}

func (c *trafficConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes += n
	return n, err
}

func (c *trafficConn) Write(b []byte) (int, error) {
	c.bytes += len(b)
	return c.Conn.Write(b)
}

// TestResumedHandshakeTakesFewerBytes compares a resumed handshake, at a node that has never seen the client, with a
// full one that does not even ask for a ticket.
func TestResumedHandshakeTakesFewerBytes(t *testing.T) {
	pki := identitytest.New(t)
	node := newNodes(pki)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}

	parent, parentKey := pki.Signer()
	for name, cert := range map[string]tls.Certificate{"P-256": pki.Client("orders").TLS(),
		"RSA": identitytest.Mint(t, identitytest.Odd{URIs: []string{ordersID}, Key: key, Parent: parent,
			ParentKey: parentKey})} {
		client := newResumingClient(t, cert)
		client.visitTwice(node())
		traffic := func(resumed bool) int {
			a, b := memnet.Pipe()
			counted := &trafficConn{Conn: a}
			m := shake(counted, b, node().ServerConfig(identity.ClientPort), client.config)
			if m.serverErr != nil || m.server.DidResume != resumed {
				t.Fatalf("%s: resumed %t, want %t; %v", name, m.server.DidResume, resumed, m.serverErr)
			}
			return counted.bytes
		}

		resumed := traffic(true)
		client.config.ClientSessionCache = nil
		if full := traffic(false); resumed >= full {
			t.Errorf("%s: a resumed handshake takes %d bytes, a full one %d", name, resumed, full)
		}
	}
}

// TestTicketKeepsTheWholeChain: the client's issuer is one that no node has in its files. A node that knows the client
// only from its ticket has all certificates, and refuses it once that issuer is revoked or has expired.
func TestTicketKeepsTheWholeChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := identitytest.New(t)
		key, err := rsa.GenerateKey(rand.Reader, 2048)
		if err != nil {
			t.Fatal(err)
		}

		root := identitytest.Mint(t, identitytest.Odd{IsCA: true, Subject: pkix.Name{CommonName: "root"}, Key: key,
			NotAfter: time.Now().Add(time.Hour)})
		issuer := identitytest.Mint(t, identitytest.Odd{IsCA: true, Subject: pkix.Name{CommonName: "issuer"},
			Parent: root.Leaf, ParentKey: key, NotAfter: time.Now().Add(10 * time.Minute)})
		cert := identitytest.Mint(t, identitytest.Odd{URIs: []string{ordersID}, Parent: issuer.Leaf,
			ParentKey: issuer.PrivateKey.(crypto.Signer), NotAfter: time.Now().Add(time.Hour)})
		files, secrets := pki.Save("n1", pki.Broker("n1")), shared(identity.NewTicketSecret())
		roots := append(pki.RootsPEM(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Leaf.Raw})...)
		if err := os.WriteFile(files.CA, roots, 0o600); err != nil {
			t.Fatal(err)
		}

		node := func(revoked identity.Revocations) *identity.Source {
			s, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: files.Cert,
				KeyFile: files.Key, CAFile: files.CA})
			if err != nil {
				t.Fatal(err)
			}
			s.SetTicketSecrets(secrets)
			s.SetRevocations(revoked) // all have version 0, so the ticket stays valid and only the rules refuse it
			return s
		}

		client := newResumingClient(t, cert)
		client.visitTwice(node(identity.Revocations{}))
		p, err := client.visit(node(identity.Revocations{}), identity.ClientPort, identity.ALPNClient, true)
		if err != nil || !bytes.Equal(p.Chain(), slices.Concat(cert.Certificate...)) ||
			!p.NotAfter.Equal(issuer.Leaf.NotAfter) {
			t.Errorf("%d certificates, valid until %v; %v", len(p.Presented()), p.NotAfter, err)
		}

		for _, c := range []*x509.Certificate{cert.Leaf, issuer.Leaf, root.Leaf} {
			s := node(revokedKeys(c))
			_, err := client.visit(s, identity.ClientPort, identity.ALPNClient, true)
			if reasonOf(err) != identity.ReasonRevoked {
				t.Errorf("the key of %q is revoked: %v", c.Subject, err)
			}
		}

		time.Sleep(11 * time.Minute)
		if _, err := client.visit(node(identity.Revocations{}), identity.ClientPort, identity.ALPNClient,
			false); err == nil {
			t.Error("a ticket outlived the issuer")
		}
	})
}

// TestTicketsCannotBeForged: a ticket hides its content, a changed one is worth nothing, and a copied one is of no use
// without the secret of its session. Clients of one node resume as themselves.
func TestTicketsCannotBeForged(t *testing.T) {
	pki := identitytest.New(t)
	node := pki.Source("n1")
	victim, thief := newResumingClient(t, pki.Client("orders").TLS()), newResumingClient(t, pki.Client("orderz").TLS())
	victim.visitTwice(node)
	thief.visitTwice(node)

	for client, want := range map[*resumingClient]string{victim: "orders", thief: "orderz"} {
		p, err := client.visit(node, identity.ClientPort, identity.ALPNClient, true)
		if err != nil || path.Base(string(p.Principal)) != want {
			t.Errorf("%s resumed as %q, %v", want, p.Principal, err)
		}
	}

	conf, err := node.ServerConfig(identity.ClientPort).GetConfigForClient(&tls.ClientHelloInfo{})
	if err != nil {
		t.Fatal(err)
	}

	opens := func(ticket []byte) bool {
		session, err := conf.UnwrapSession(ticket, tls.ConnectionState{})
		return session != nil || err != nil // an error would end the handshake, in place of a full one
	}

	ticket, _ := victim.ticket()
	if !opens(ticket) {
		t.Fatal("the ticket does not open")
	}

	own, secret := thief.ticket()
	for i := range ticket {
		flipped := bytes.Clone(ticket)
		flipped[i] ^= 1
		spliced := slices.Concat(own[:min(i, len(own))], ticket[i:])
		if opens(flipped) || opens(ticket[:i]) || opens(spliced) && !bytes.Equal(spliced, ticket) &&
			!bytes.Equal(spliced, own) {
			t.Errorf("it opens after a change at byte %d of %d", i, len(ticket))
		}
	}

	if _, err := victim.visit(node, identity.ClientPort, identity.ALPNClient, true); err != nil {
		t.Fatal(err)
	}

	next, _ := victim.ticket()
	for piece := range slices.Chunk(ticket[:len(ticket)/16*16], 16) {
		if bytes.Contains(next, piece) {
			t.Fatal("an observer can link two tickets of a client")
		}
	}

	stolen, err := tls.NewResumptionState(ticket, secret)
	if err != nil {
		t.Fatal(err)
	}

	thief.config.ClientSessionCache.Put(thief.config.ServerName, stolen)
	if p, err := thief.visit(node, identity.ClientPort, identity.ALPNClient, false); err == nil {
		t.Errorf("a copied ticket was accepted, as %q", p.Principal)
	}
}

// TestTicketCacheIsBounded: a client can present any number of large chains.
func TestTicketCacheIsBounded(t *testing.T) {
	remember := identity.NewTicketCache()
	for i := range 200 {
		if held := remember(fmt.Sprintf("%60000d", i), fmt.Sprint(i)); held > 4<<20 {
			t.Fatalf("%d bytes after %d chains", held, i+1)
		}
	}
}
