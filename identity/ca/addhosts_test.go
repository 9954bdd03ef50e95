package ca_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

func nodeAt(host string) ca.Request {
	if ip := net.ParseIP(host); ip != nil {
		return ca.Request{Name: "n", Role: identity.RoleBroker, IPs: []net.IP{ip}}
	}
	return ca.Request{Name: "n", Role: identity.RoleBroker, DNS: []string{host}}
}

func chainOf(issued *ca.Issued) []*x509.Certificate {
	return must(identity.ParseCertificates("", issued.CertPEM))
}

// wantText fails unless err contains a text. The text "" stands for no error.
func wantText(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

func TestAddedHostsNeedNoNewRoot(t *testing.T) {
	for _, c := range []struct{ first, added string }{
		{"n1.test", "n4.test"}, {"n1.test", "10.0.0.4"}, {"10.0.0.1", "n4.test"}, {"10.0.0.1", "2001:db8::4"},
	} {
		dir := t.TempDir()
		must(ca.Init(dir, "example.org", c.first))
		before := must(ca.Rotate(dir, ca.Rotation{Root: true}))
		early := must(before.Issue(nodeAt(c.first)))
		revoked := must(before.Issue(nodeAt(c.first)))
		wantText(t, before.Revoke(revoked.Leaf.SerialNumber), "")

		_, err := ca.AddHosts(dir, filepath.Join(dir, "offline"), ca.Hosts{c.added})
		wantText(t, err, "--root-key")
		must(ca.AddHosts(dir, "", ca.Hosts{c.added}))
		after := must(ca.AddHosts(dir, filepath.Join(dir, "offline"), ca.Hosts{c.added}))

		wantText(t, after.CheckHosts([]string{"bank.test"}), "do not permit")
		wantText(t, after.CheckHosts([]string{"10.0.0.5"}), "do not permit")
		_, err = after.Renew(revoked.CertPEM, 0)
		wantText(t, err, "revoked")

		// A node with the earlier issuer file renews the added host, but only under a certificate from a trusted root.
		late := must(after.Issue(nodeAt(c.added)))
		_, err = before.WithCertificatesOf(chainOf(late), identitytest.New(t).Authority.Roots()).Renew(late.CertPEM, 0)
		wantText(t, err, "do not permit")
		renewed := must(before.WithCertificatesOf(chainOf(late), before.Roots()).Renew(late.CertPEM, 0))

		kept := must(after.Renew(early.CertPEM, 0))
		rotated := must(ca.Rotate(dir, ca.Rotation{}))
		for _, issued := range []*ca.Issued{late, renewed, kept,
			must(rotated.Renew(early.CertPEM, 0)), must(rotated.Renew(late.CertPEM, 0))} {
			for _, root := range before.Roots() {
				wantText(t, verify(chainOf(issued), root), "")
			}
		}
	}
}

func TestARotationDropsNoHostUnasked(t *testing.T) {
	for _, c := range []struct{ before, after, refusal string }{
		{"n1.test n2.test", "n2.test n3.test", "leaves out n1.test"},
		{"*.test", "n1.test", "leaves out test"},
		{"10.0.0.0/8", "10.0.0.0/16", "leaves out 10.0.0.0/8"},
		{"10.0.0.1", "::/0", "leaves out 10.0.0.1"},
		{"", "n1.test", "permits any host"},
		{"n1.test 10.0.0.1", "*.TEST 10.0.0.0/8", ""},
		{"10.0.0.1", "10.0.0.1 n1.test", ""},
	} {
		dir := t.TempDir()
		must(ca.Init(dir, "example.org", strings.Fields(c.before)...))
		rotation := ca.Rotation{Root: true, Hosts: strings.Fields(c.after)}
		_, err := ca.Rotate(dir, rotation)
		wantText(t, err, c.refusal)
		if roots := must(identity.ReadCertificates(filepath.Join(dir, ca.RootsFile))); err != nil && len(roots) != 1 {
			t.Errorf("%+v: the refused rotation has left %d roots", c, len(roots))
		}

		rotation.DropHosts = true
		wantText(t, must(ca.Rotate(dir, rotation)).CheckHosts(rotation.Hosts), "")
	}
}

// TestARootOfTheFirstRelease has the trust domain and the hosts in its name constraints, and nowhere else.
func TestARootOfTheFirstRelease(t *testing.T) {
	dir := t.TempDir()
	_, key := identitytest.New(t).Signer()
	root := identitytest.Mint(t, identitytest.Odd{IsCA: true, NoUsages: true, Key: key,
		Subject: pkix.Name{CommonName: "old root"}, Change: func(c *x509.Certificate) {
			c.NotBefore = c.NotBefore.AddDate(0, 0, -1)
			c.PermittedURIDomains = []string{"example.org"}
			c.PermittedDNSDomains = []string{"n1.test"}
		}}).Leaf
	wantText(t, errors.Join(os.WriteFile(filepath.Join(dir, ca.RootsFile), identity.CertificatesPEM(root), 0o600),
		os.WriteFile(filepath.Join(dir, ca.RootKeyFile), must(identity.KeyPEM(key)), 0o600)), "")

	if a := must(ca.Rotate(dir, ca.Rotation{})); !ca.HasURIConstraint(a.Issuer()) || a.TrustDomain != "example.org" {
		t.Errorf("release 0.1.0 could not read the next issuing CA, %s", a.Issuer().Subject)
	}

	more := ca.Hosts{"n1.test", "n4.test"}
	_, err := ca.AddHosts(dir, "", more)
	wantText(t, err, "change-root.md")
	for _, rotation := range []ca.Rotation{{Hosts: more}, {AnyHost: true}} {
		_, err = ca.Rotate(dir, rotation)
		wantText(t, err, "change-root.md")
	}

	next := must(ca.Rotate(dir, ca.Rotation{Root: true}))
	wantText(t, verify(chainOf(must(next.Issue(nodeAt("n1.test")))), root), "")
	if ca.HasURIConstraint(next.Root()) || ca.HasURIConstraint(next.Issuer()) {
		t.Error("the new root has not removed the constraint on URIs")
	}

	_, err = ca.AddHosts(dir, "", more)
	wantText(t, err, "change-root.md")
	wantText(t, next.Retire(), "")
	added := must(must(ca.AddHosts(dir, "", more)).Issue(nodeAt("n4.test")))
	wantText(t, verify(chainOf(added), next.Root()), "")
}
