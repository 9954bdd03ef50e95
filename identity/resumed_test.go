package identity_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// TestRulesAreInVerifyConnection: the rules of a listener are in VerifyConnection, which a resumed handshake calls,
// and not in VerifyPeerCertificate, which it skips. The state of a connection that was resumed is accepted by its own
// source and refused by one with other roots.
//
// Catalogue: T-07.
func TestRulesAreInVerifyConnection(t *testing.T) {
	pki, other := identitytest.New(t), identitytest.New(t)
	source, stranger := pki.Source("n1"), other.Source("n1")
	client := clientSource(t, pki.ClientFiles("orders"))
	var m handshakeResult
	for range 2 {
		if m = runHandshake(source.ServerConfig(identity.ClientPort), client.Config("localhost")); m.serverErr != nil {
			t.Fatal(m.serverErr)
		}
	}

	if !m.server.DidResume {
		t.Fatal("not resumed: the test proves nothing")
	}

	for _, port := range []identity.Port{identity.ClientPort, identity.PeerPort, identity.WebPort} {
		for _, s := range []*identity.Source{source, stranger} {
			conf, err := s.ServerConfig(port).GetConfigForClient(&tls.ClientHelloInfo{})
			if err != nil || conf.VerifyConnection == nil || conf.VerifyPeerCertificate != nil {
				t.Fatalf("%v: rules in VerifyConnection %t, in VerifyPeerCertificate %t, %v", port,
					conf.VerifyConnection != nil, conf.VerifyPeerCertificate != nil, err)
			}

			state := m.server
			state.NegotiatedProtocol = conf.NextProtos[0]
			var refused *identity.RefusedError
			err = conf.VerifyConnection(state)
			if good := s == source && port != identity.PeerPort; good != (err == nil) || err != nil &&
				!errors.As(err, &refused) {
				t.Errorf("%v, known roots %t: %v", port, s == source, err)
			}
		}
	}
}

// TestClientWithBothUsagesIsNoNode: a client's certificate is not a node's, even if its CA gave it the usages of one.
//
// Catalogue: T-14.
func TestClientWithBothUsagesIsNoNode(t *testing.T) {
	pki := identitytest.New(t)
	source := pki.Source("n1")
	parent, parentKey := pki.Signer()
	cert := identitytest.Mint(t, identitytest.Odd{URIs: []string{ordersID}, Parent: parent, ParentKey: parentKey,
		Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}})

	for port, ok := range map[identity.Port]bool{identity.ClientPort: true, identity.PeerPort: false} {
		conf, err := source.ServerConfig(port).GetConfigForClient(&tls.ClientHelloInfo{})
		if err != nil {
			t.Fatal(err)
		}

		client := pki.ClientConfig(nil, conf.NextProtos...)
		client.Certificates = append(client.Certificates, cert)
		m := runHandshake(source.ServerConfig(port), client)
		var refused *identity.RefusedError
		if ok != (m.serverErr == nil) || !ok &&
			(!errors.As(m.serverErr, &refused) || refused.Reason != identity.ReasonRole) {
			t.Errorf("%v: %v", port, m.serverErr)
		}
	}
}
