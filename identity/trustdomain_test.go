package identity_test

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// TestACACertifiesOnlyItsTrustDomain: brokers and clients of test.example also trust a partner's root.
func TestACACertifiesOnlyItsTrustDomain(t *testing.T) {
	const own, other = "spiffe://test.example", "spiffe://other.example"
	chainOf := func(rootUnits, issuingUnits string) [2]*authority {
		with := func(units string) func(*x509.Certificate) {
			return func(c *x509.Certificate) { c.Subject.OrganizationalUnit = strings.Fields(units) }
		}
		root := authorityOf(t, "partner", nil, nil, with(rootUnits))
		return [2]*authority{root, authorityOf(t, "issuing", root, nil, with(issuingUnits))}
	}

	partner := identitytest.NewWith(t, ca.Options{TrustDomain: "other.example"})
	partnerCert, partnerKey := partner.Signer()

	for name, c := range map[string]struct {
		chain [2]*authority
		ok    bool
	}{
		"the same domain":         {chainOf(own, own), true},
		"no domain":               {chainOf("Sales", ""), true},
		"a CA of pki init":        {[2]*authority{{t, partner.Root(), nil}, {t, partnerCert, partnerKey}}, false},
		"only the root names one": {chainOf(other, ""), false},
		"the issuing CA lies":     {chainOf(other, own), false},
		"only the issuing CA":     {chainOf("", other), false},
		"two domains":             {chainOf("", own+" "+other), false},
		"the parent domain":       {chainOf("spiffe://example", ""), false},
	} {
		root, issuing := c.chain[0], c.chain[1]
		check := func(where string, err error) {
			if (err == nil) != c.ok || err != nil && !strings.Contains(err.Error(), "certifies only the trust domain") {
				t.Errorf("%s, %s: got %v, want accepted: %v", name, where, err, c.ok)
			}
		}

		files := filesBelow(t, authorityOf(t, "root", nil, nil, nil), nil, root)
		files.Rules = []identity.Rule{{From: "dns", Match: "localhost", Node: "n2"}}
		source := opened(t, files)
		client := issuing.leaf(identitytest.Odd{}, issuing)
		_, err := presentTo(source, &client)
		check("client port", err)

		_, err = source.Renewable([]*x509.Certificate{client.Leaf, issuing.cert})
		check("renewal", err)

		// On a resumed connection, nothing but VerifyConnection sees the chain.
		node := issuing.leaf(identitytest.Odd{URIs: []string{own + "/broker/n2"}, DNS: []string{"localhost"},
			Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}})
		mapped := issuing.leaf(identitytest.Odd{URIs: []string{"urn:no-identity"}, DNS: node.Leaf.DNSNames,
			Usages: node.Leaf.ExtKeyUsage})
		dialer := clientSource(t, identitytest.Files{Cert: files.CertFile, Key: files.KeyFile, CA: files.CAFile})
		for where, config := range map[string]*tls.Config{"client": dialer.Config("localhost"),
			"peer link": source.DialConfig("n2")} {
			check(where, config.VerifyConnection(tls.ConnectionState{DidResume: true,
				NegotiatedProtocol: config.NextProtos[0], PeerCertificates: []*x509.Certificate{node.Leaf, issuing.cert}}))
			check(where+" without a SPIFFE ID", config.VerifyConnection(tls.ConnectionState{
				NegotiatedProtocol: config.NextProtos[0], PeerCertificates: []*x509.Certificate{mapped.Leaf, issuing.cert}}))
		}

		signer, err := identity.ParseSigner(slices.Concat(mapped.Leaf.Raw, issuing.cert.Raw))
		if err != nil {
			t.Fatal(err)
		}
		check("signature without a SPIFFE ID", source.SignerTrust().Check(signer, "n2", time.Now()))
	}

	if got := identity.TrustDomainsOf(partner.Root()); len(got) != 1 || got[0] != "other.example" {
		t.Errorf("the root of pki init names %q, want other.example", got)
	}
}
