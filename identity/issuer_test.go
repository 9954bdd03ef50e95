package identity_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

func (a *authority) issuer(identities ...string) identity.Issuer {
	key := identity.SPKIHash(a.cert)
	return identity.Issuer{SPKI: hex.EncodeToString(key[:]), Identities: identities}
}

// TestIssuers limits the CA of clients to clients and that of nodes to nodes, on every port, including issuers below
// them.
func TestIssuers(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	nodes := authorityOf(t, "nodes", root, nil, nil)
	clients := authorityOf(t, "clients", root, nil, nil)
	stranger := authorityOf(t, "stranger", root, nil, nil)
	below := authorityOf(t, "below", clients, nil, nil)
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}
	node := identitytest.Odd{URIs: []string{"spiffe://test.example/broker/n2"}, Usages: both,
		DNS: []string{"localhost"}}
	client, mapped := identitytest.Odd{}, identitytest.Odd{URIs: []string{}, DNS: []string{"a.clients.example"}}

	o := filesBelow(t, nodes, nil, root)
	o.Rules = []identity.Rule{{From: "dns", Match: "*.clients.example"}}
	o.Issuers = []identity.Issuer{nodes.issuer("spiffe://test.example/broker/*"),
		clients.issuer("spiffe://test.example/client/>", "dns:*")}
	source := opened(t, o)
	for name, c := range map[string]struct {
		cert tls.Certificate
		port identity.Port
		want identity.Reason
	}{
		"client of the clients' CA":        {clients.leaf(client, clients), identity.ClientPort, ""},
		"mapped client of the clients' CA": {clients.leaf(mapped, clients), identity.ClientPort, ""},
		"client of a CA below it":          {below.leaf(client, below, clients), identity.ClientPort, ""},
		"client of the nodes' CA": {nodes.leaf(client, nodes), identity.ClientPort,
			identity.ReasonIssuer},
		"client of another CA": {stranger.leaf(client, stranger), identity.ClientPort,
			identity.ReasonIssuer},
		"client of the root":               {root.leaf(client), identity.ClientPort, identity.ReasonIssuer},
		"client of the clients' CA, HTTPS": {clients.leaf(client, clients), identity.WebPort, ""},
		"client of another CA, HTTPS": {stranger.leaf(client, stranger), identity.WebPort,
			identity.ReasonIssuer},
		"client of another CA, Kafka": {stranger.leaf(client, stranger), identity.KafkaPort,
			identity.ReasonIssuer},
		"node of the nodes' CA": {nodes.leaf(node, nodes), identity.PeerPort, ""},
		"node of the clients' CA": {clients.leaf(node, clients), identity.PeerPort,
			identity.ReasonIssuer},
		"node of a CA below it": {below.leaf(node, below, clients), identity.PeerPort,
			identity.ReasonIssuer},
		"node of the clients' CA, HTTPS": {clients.leaf(node, clients), identity.WebPort,
			identity.ReasonIssuer},
		"a service account is no client of these": {
			clients.leaf(identitytest.Odd{URIs: []string{"spiffe://test.example/ns/a/sa/b"}}, clients),
			identity.ClientPort, identity.ReasonIssuer},
	} {
		_, err := presentAt(t, source, c.port, &c.cert)
		refusedFor(t, name, err, c.want)
	}

	// The other end of a link that this node dials is checked against them, too.
	impostor := clients.leaf(node, clients)
	m := runHandshake(&tls.Config{Certificates: []tls.Certificate{impostor}, ClientAuth: tls.RequireAnyClientCert,
		NextProtos: []string{identity.ALPNPeer}}, source.DialConfig("n2"))
	refusedFor(t, "a node that is dialed", m.clientErr, identity.ReasonIssuer)
}

// presentAt is presentTo for any port.
func presentAt(t *testing.T, source *identity.Source, port identity.Port, cert *tls.Certificate) (identity.Peer,
	error) {
	t.Helper()
	server, err := source.ServerConfig(port).GetConfigForClient(&tls.ClientHelloInfo{})
	if err != nil {
		t.Fatal(err)
	}

	m := runHandshake(server, &tls.Config{InsecureSkipVerify: true, NextProtos: server.NextProtos,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }})
	if m.serverErr != nil {
		return identity.Peer{}, m.serverErr
	}
	return source.Peer(m.server)
}

// TestIssuersChange changes the entries under a live connection and a saved session.
func TestIssuersChange(t *testing.T) {
	pki := identitytest.New(t)
	source, f := openSource(t, pki)
	client := clientSource(t, pki.ClientFiles("orders"))
	var m handshakeResult
	for range 2 {
		if m = runHandshake(source.ServerConfig(identity.ClientPort), client.Config("localhost")); m.serverErr != nil {
			t.Fatal(m.serverErr)
		}
	}
	live, err := source.Peer(m.server)
	if err != nil || !live.Resumed {
		t.Fatal(err, live.Resumed)
	}
	changed, cancel := source.Changed()
	defer cancel()
	issuing := (&authority{cert: pki.Issuer()}).issuer("spiffe://test.example/broker/>")
	if err := source.SetIssuers([]identity.Issuer{issuing}); err != nil {
		t.Fatal(err)
	}
	<-changed
	refusedFor(t, "live", source.Recheck(&live), identity.ReasonIssuer)
	m = runHandshake(source.ServerConfig(identity.ClientPort), client.Config("localhost"))
	if m.server.DidResume {
		t.Error("an old ticket resumed")
	}
	_, err = source.Peer(m.server)
	refusedFor(t, "with a saved session", err, identity.ReasonIssuer)

	// What would shut the node out of its own cluster changes nothing, here and at a start.
	alone := []identity.Issuer{{SPKI: issuing.SPKI, Identities: []string{"spiffe://test.example/client/*"}}}
	if err := source.SetIssuers(alone); err == nil || !strings.Contains(err.Error(), "broker/n1") {
		t.Errorf("entries without the node itself: %v", err)
	}
	if _, err := identity.Open(identity.Options{TrustDomain: "test.example", CertFile: f.Cert, KeyFile: f.Key,
		CAFile: f.CA, Issuers: alone}); err == nil {
		t.Error("opened with entries that shut out the node itself")
	}
	if err := source.SetIssuers(nil); err != nil {
		t.Error(err)
	}
	refusedFor(t, "live, without entries", source.Recheck(&live), "")
}

func TestIssuerCheck(t *testing.T) {
	key := strings.Repeat("ab", 32)
	for pattern, ok := range map[string]bool{"spiffe://test.example/client/>": true, "spiffe://test.example/*": true,
		"spiffe://test.example/broker/*": true, "dns:*": true, "cn:legacy": true, "email:a@b.c": true,
		"spiffe://*/client/x": false, "spiffe://other.example/>": false, "spiffe://test.example/>/x": false,
		"spiffe://test.example/cl*": false, "spiffe://test.example/broker/*/*": false, "*": false,
		"dns:*.b": true, "email:*@b.c": true, "dns:{a}.b": false, "dns:*.B": false, "": false} {
		if err := (identity.Issuer{SPKI: key,
			Identities: []string{pattern}}).Check("test.example"); (err == nil) != ok {
			t.Errorf("%q: %v", pattern, err)
		}
	}

	for _, spki := range []string{"", "ab", strings.ToUpper(key), key + "ab"} {
		if err := (identity.Issuer{SPKI: spki, Identities: []string{"dns:*"}}).Check("test.example"); err == nil {
			t.Errorf("key %q is accepted", spki)
		}
	}
}
