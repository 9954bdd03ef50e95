package integration

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// contentsOf returns a node's certificate, key and roots.
func contentsOf(t *testing.T, f identitytest.Files) (all []byte) {
	for _, name := range []string{f.Cert, f.Key, f.CA} {
		text, err := os.ReadFile(name)
		wantError(t, err, nil)
		all = append(all, text...)
	}
	return all
}

// giveCompanyCertificate gives n1 a certificate on day 61 of 90 from another CA, and returns that CA's root.
func (c *issuingCluster) giveCompanyCertificate() (rootPEM []byte) {
	began := time.Now().Add(-61 * day)
	root := identitytest.Mint(c.t, identitytest.Odd{Subject: pkix.Name{CommonName: "Company"}, IsCA: true, NoUsages: true,
		NotBefore: began, NotAfter: began.Add(365 * day)})
	own := identitytest.Mint(c.t, identitytest.Odd{URIs: []string{"spiffe://test.example/broker/n1"}, DNS: []string{"n1"},
		Subject: pkix.Name{CommonName: "n1"}, NotBefore: began, NotAfter: began.Add(90 * day),
		Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		Parent: root.Leaf, ParentKey: root.PrivateKey.(crypto.Signer)})
	keyPEM, err := identity.KeyPEM(own.PrivateKey.(crypto.Signer))
	wantError(c.t, err, nil)

	rootPEM = identity.CertificatesPEM(root.Leaf)
	f := c.files["n1"]
	wantError(c.t, os.WriteFile(f.Cert, identity.CertificatesPEM(own.Leaf, root.Leaf), 0o600), nil)
	wantError(c.t, os.WriteFile(f.Key, keyPEM, 0o600), nil)
	wantError(c.t, os.WriteFile(f.CA, slices.Concat(c.pki.RootsPEM(), rootPEM), 0o600), nil)
	return rootPEM
}

func TestAnIssuingNodeKeepsItsCompanyCertificateAndExchangesTokens(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, external := range map[string]bool{"external": true, "auto": false} {
		t.Run(name, func(t *testing.T) {
			var companyRoot, before []byte
			prepare := func(p *platform) {
				companyRoot = p.giveCompanyCertificate()
				before = contentsOf(t, p.files["n1"])

				change := p.change
				p.change = func(o *node.Options) {
					change(o)
					o.RenewedExternally = external
				}
			}

			withPlatform(t, one, prepare, func(t *testing.T, p *platform) {
				if !bytes.Equal(contentsOf(t, p.files["n1"]), before) {
					t.Fatal("the node has replaced its files at the start")
				}

				// The pod needs only the root that verifies the brokers.
				o := p.pod("shop", "orders-1", "n1")
				wantError(t, os.WriteFile(o.CAFile, companyRoot, 0o600), nil)
				o.OnEvent = func(e client.Event) {
					if failed, ok := e.(*client.RenewFailedEvent); ok {
						t.Error(failed.Err)
					}
				}

				conn := p.mustDial(o)
				time.Sleep(10 * time.Minute)
				wantError(t, p.send(conn), nil)

				if !bytes.Equal(contentsOf(t, p.files["n1"]), before) {
					t.Error("the running node has replaced its files")
				}
				p.wantGauge("n1", "waxwing_certificate_renewal_failing", 0)
			})
		})
	}
}

func TestNodesLeaveWaxwingCertificatesToAnExternalRenewal(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := newIssuingCluster(t, nil, three, 9*time.Minute)
		c.change = func(o *node.Options) { o.RenewedExternally = true }
		before := map[string][]byte{}
		for id, f := range c.files {
			before[id] = contentsOf(t, f)
		}

		c.start(three...)
		c.issueFrom("n1", c.pki.Authority, ca.AnyHost)
		time.Sleep(8 * time.Minute)

		for id, f := range c.files {
			if !bytes.Equal(contentsOf(t, f), before[id]) {
				t.Errorf("%s has replaced its files", id)
			}
		}
	})
}
