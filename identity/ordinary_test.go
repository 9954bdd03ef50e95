package identity_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

var bothUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}

// presentToPort is presentTo for any port.
func presentToPort(source *identity.Source, port identity.Port, alpn string, cert *tls.Certificate) (identity.Peer,
	error) {
	conf := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpn},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }}
	m := runHandshake(source.ServerConfig(port), conf)
	if m.serverErr != nil {
		return identity.Peer{}, m.serverErr
	}
	return source.Peer(m.server)
}

// TestMappedNodes: a DNS name in a rule for nodes is a node's, and no other name is.
func TestMappedNodes(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	o := filesBelow(t, root, nil)
	o.Rules = []identity.Rule{{From: "dns", Match: "*.brokers.example", Node: "*"},
		{From: "dns", Match: "main.example", Node: "n9"}, {From: "dns", Match: "*.clients.example"}, {From: "cn", Match: "*"}}
	source := opened(t, o)

	for name, c := range map[string]struct {
		names          identitytest.Odd
		node           string // on the port for nodes; "" = refused
		client         string // on the port for clients; "" = refused
		onlyClientAuth bool
	}{
		"a pattern's node": {names: identitytest.Odd{DNS: []string{"n1.brokers.example", "localhost"}},
			node: "n1"},
		"a named node":              {names: identitytest.Odd{DNS: []string{"main.example"}}, node: "n9"},
		"a node without serverAuth": {names: identitytest.Odd{DNS: []string{"n1.brokers.example"}}, onlyClientAuth: true},
		"two nodes in one":          {names: identitytest.Odd{DNS: []string{"n1.brokers.example", "n2.brokers.example"}}},
		"a client": {names: identitytest.Odd{DNS: []string{"a.clients.example"}},
			client: "dns:a.clients.example"},
		"a SPIFFE ID is never mapped": {names: identitytest.Odd{URIs: []string{"spiffe://test.example/client/a"},
			DNS: []string{"n1.brokers.example"}}, client: "spiffe://test.example/client/a"},
	} {
		t.Run(name, func(t *testing.T) {
			c.names.Usages = bothUsages
			if c.onlyClientAuth {
				c.names.Usages = bothUsages[:1]
			}
			if c.names.URIs == nil {
				c.names.URIs = []string{}
			}

			cert := root.leaf(c.names)
			p, err := presentToPort(source, identity.PeerPort, identity.ALPNPeer, &cert)
			if (err == nil) != (c.node != "") || err == nil && p.Node != c.node {
				t.Errorf("as a node: %q, %v; want %q", p.Node, err, c.node)
			}

			p, err = presentToPort(source, identity.ClientPort, identity.ALPNClient, &cert)
			if (err == nil) != (c.client != "") || err == nil && string(p.Principal) != c.client {
				t.Errorf("as a client: %q, %v; want %q", p.Principal, err, c.client)
			}
		})
	}

	for _, r := range []identity.Rule{{From: "cn", Match: "*", Node: "*"}, {From: "email", Match: "a@b", Node: "n1"},
		{From: "dns", Match: "a.b", Node: "*"},
		{From: "dns", Match: "*.b", Node: "n1"}, {From: "dns", Match: "a.b", Node: "a/b"}, {From: "dns", Match: "*b"},
		{From: "cn", Match: "a*"}} {
		if r.Check() == nil {
			t.Errorf("the rule %+v was accepted", r)
		}
	}
}

// TestOrdinaryServer: a client trusts a server without a SPIFFE ID only if it has the name that was dialed, and one
// with a SPIFFE ID only if that is a node's.
func TestOrdinaryServer(t *testing.T) {
	pki := identitytest.New(t)
	files := pki.ClientFiles("orders")
	client := clientSource(t, files)
	root := authorityOf(t, "root", nil, nil, nil)
	roots, err := os.ReadFile(files.CA)
	if err == nil {
		err = os.WriteFile(files.CA, append(roots, pemOf("CERTIFICATE", root.cert.Raw)...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	if err := client.Reload(); err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		cert identitytest.Odd
		ok   bool
	}{
		"the host":      {identitytest.Odd{DNS: []string{"broker.example"}, URIs: []string{}, Usages: bothUsages}, true},
		"another host":  {identitytest.Odd{DNS: []string{"other.example"}, URIs: []string{}, Usages: bothUsages}, false},
		"no serverAuth": {identitytest.Odd{DNS: []string{"broker.example"}, URIs: []string{}}, false},
		"a client's ID": {identitytest.Odd{DNS: []string{"broker.example"}, Usages: bothUsages,
			URIs: []string{"spiffe://test.example/client/a"}}, false},
		"another domain": {identitytest.Odd{DNS: []string{"broker.example"}, Usages: bothUsages,
			URIs: []string{"spiffe://b.example/broker/n1"}}, false},
		"a node's ID too": {identitytest.Odd{DNS: []string{"broker.example"}, Usages: bothUsages,
			URIs: []string{"spiffe://test.example/broker/n1"}}, true},
	} {
		server := &tls.Config{Certificates: []tls.Certificate{root.leaf(c.cert)}, NextProtos: []string{identity.ALPNClient}}
		if m := runHandshake(server, client.Config("broker.example")); (m.clientErr == nil) != c.ok {
			t.Errorf("%s: %v", name, m.clientErr)
		}
	}
}

// TestMissingIntermediate: the refusal says which file lacks it.
func TestMissingIntermediate(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	issuing := authorityOf(t, "issuing", root, nil, nil)
	cert := issuing.leaf(identitytest.Odd{})
	cert.Certificate = cert.Certificate[:1]
	_, err := presentTo(sourceBelow(t, root, nil), &cert)
	if err == nil {
		t.Fatal("a chain without its middle was accepted")
	}

	refused := sourceBelow(t, root, nil).Refusal(identity.ClientPort, err)
	if refused.Reason != identity.ReasonUntrusted ||
		!strings.Contains(refused.Detail, "append its certificate") {
		t.Errorf("%v", refused)
	}
}

// TestCommonNameNodes: a common name makes a node only by a rule, or a server only by a server name that says so, and
// only in a certificate without other names.
func TestCommonNameNodes(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	o := filesBelow(t, root, nil)
	o.Rules = []identity.Rule{{From: "cn", Match: "*.brokers", Node: "*"}, {From: "cn", Match: "*"}}
	source, client := opened(t, o), clientSource(t, identitytest.Files{Cert: o.CertFile, Key: o.KeyFile, CA: o.CAFile})
	named := func(name string, usages []x509.ExtKeyUsage, dns ...string) identitytest.Odd {
		return identitytest.Odd{Subject: pkix.Name{CommonName: name}, Usages: usages, DNS: dns, URIs: []string{}}
	}

	for name, cert := range map[string]tls.Certificate{
		"node":            root.leaf(named("n2.brokers", bothUsages)),
		"client":          root.leaf(named("orders", bothUsages)),
		"with a DNS name": root.leaf(named("n2.brokers", bothUsages, "orders.example")),
		"no serverAuth":   root.leaf(named("n2.brokers", bothUsages[:1])),
		"another CA":      authorityOf(t, "root", nil, nil, nil).leaf(named("n2.brokers", bothUsages)),
	} {
		if _, err := presentToPort(source, identity.PeerPort, identity.ALPNPeer, &cert); (err == nil) != (name == "node") {
			t.Errorf("%s on the peer port: %v", name, err)
		}

		server := &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{identity.ALPNClient}}
		for serverName, ok := range map[string]bool{"cn:*.brokers": true, "cn:n2.brokers": true, "n2.brokers": false,
			"cn:*": false, "cn:": false} {
			if m := runHandshake(server, client.Config(serverName)); (m.clientErr == nil) != (ok && name == "node") {
				t.Errorf("%s as %s: %v", name, serverName, m.clientErr)
			}
		}
	}
}

func TestNodesWithServerCertificates(t *testing.T) {
	root, public := authorityOf(t, "root", nil, nil, nil), authorityOf(t, "public", nil, nil, nil)
	save := func(c tls.Certificate, certFile, keyFile string) {
		key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
		if err := errors.Join(err, os.WriteFile(certFile, pemOf("CERTIFICATE", c.Certificate...), 0o600),
			os.WriteFile(keyFile, pemOf("PRIVATE KEY", key), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	o := filesBelow(t, root, nil)
	save(root.leaf(identitytest.Odd{URIs: []string{"spiffe://test.example/broker/n1"}, Usages: bothUsages[:1]}),
		o.CertFile, o.KeyFile)
	if _, err := identity.Open(o); err == nil {
		t.Error("a node without serverAuth starts without a server certificate")
	}

	o.ServerCertFile, o.ServerKeyFile = o.CertFile+".server", o.KeyFile+".server"
	issue := func(usages []x509.ExtKeyUsage) tls.Certificate {
		c := public.leaf(identitytest.Odd{URIs: []string{}, DNS: []string{"localhost"}, Usages: usages})
		save(c, o.ServerCertFile, o.ServerKeyFile)
		return c
	}

	issue(bothUsages[1:])
	source := opened(t, o)
	if m := runHandshake(source.ServerConfig(identity.PeerPort), source.DialConfig("n1")); m.serverErr != nil ||
		m.clientErr != nil {
		t.Errorf("a link between nodes: %v, %v", m.serverErr, m.clientErr)
	}

	renewed, client := issue(bothUsages[1:]), root.leaf(identitytest.Odd{})
	if err := source.Reload(); err != nil {
		t.Fatal(err)
	}

	issue(bothUsages[:1])
	if source.Reload() == nil {
		t.Error("a server certificate without serverAuth is accepted")
	}

	m := runHandshake(source.ServerConfig(identity.KafkaPort), &tls.Config{ServerName: "localhost",
		RootCAs: identity.CertPool(public.cert), Certificates: []tls.Certificate{client}})
	if m.clientErr != nil || !m.client.PeerCertificates[0].Equal(renewed.Leaf) {
		t.Errorf("a client does not see the renewed certificate: %v", m.clientErr)
	}
}

func TestBundleOfTheSystem(t *testing.T) {
	text, err := os.ReadFile("/etc/ssl/certs/ca-certificates.crt")
	if os.IsNotExist(err) {
		t.Skip("it needs Debian's bundle of roots; install the package ca-certificates")
	} else if err != nil {
		t.Fatal(err)
	}
	roots, err := identity.ParseCertificates("bundle", text)
	if want := strings.Count(string(text), "BEGIN CERTIFICATE"); err != nil || len(roots) != want {
		t.Errorf("%d of %d roots: %v", len(roots), want, err)
	}
}
