package ca_test

import (
	"bytes"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func verify(chain []*x509.Certificate, root *x509.Certificate) error {
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: identity.CertPool(root),
		Intermediates: identity.CertPool(chain[1:]...), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	return err
}

func TestEveryRootAcceptsTheNewCA(t *testing.T) {
	dir := t.TempDir()
	first := must(ca.Init(dir, "example.org"))
	second := must(ca.Rotate(dir, ca.Rotation{Root: true}))
	third := must(ca.Rotate(dir, ca.Rotation{Root: true}))
	last := must(ca.Rotate(dir, ca.Rotation{}))
	chain := must(identity.ParseCertificates("", must(last.Issue(ca.Request{Name: "a"})).CertPEM))

	for _, a := range []*ca.Authority{first, second, third} {
		_, err := last.Renew(must(a.Issue(ca.Request{Name: "a"})).CertPEM, 0)
		if err := errors.Join(err, verify(chain, a.Root())); err != nil {
			t.Errorf("%s: %v", a.Root().Subject, err)
		}
	}

	if err := last.Retire(); err != nil {
		t.Fatal(err)
	}
	if a := must(ca.Rotate(dir, ca.Rotation{})); len(a.Roots()) != 1 || len(a.Chain()) != 1 || len(a.Former()) != 1 ||
		!a.Root().Equal(third.Root()) {
		t.Errorf("after Retire: %d roots, %d certificates, %d former CAs", len(a.Roots()), len(a.Chain()), len(a.Former()))
	}
}

func TestRevocationListSurvivesRotation(t *testing.T) {
	dir := t.TempDir()
	old := must(ca.Init(dir, "example.org"))
	revoked := must(old.Issue(ca.Request{Name: "a"}))
	if err := old.Revoke(revoked.Leaf.SerialNumber); err != nil {
		t.Fatal(err)
	}

	before := must(os.ReadFile(filepath.Join(dir, ca.CRLFile)))
	next := must(ca.Rotate(dir, ca.Rotation{Root: true}))
	if _, err := next.Renew(revoked.CertPEM, 0); !errors.Is(err, ca.ErrRevoked) {
		t.Errorf("renewal of a revoked certificate: %v", err)
	}
	if after := must(os.ReadFile(filepath.Join(dir, ca.CRLFile))); !bytes.HasSuffix(after, before) ||
		len(after) == len(before) {
		t.Errorf("want the lists of both CAs, got\n%s", after)
	}
}

func TestARotationThatCannotCheckTheRevocationListChangesNothing(t *testing.T) {
	dir := t.TempDir()
	old := must(ca.Init(dir, "example.org"))
	revoked := must(old.Issue(ca.Request{Name: "a"}))
	certFile := filepath.Join(dir, ca.CertFile)
	if err := errors.Join(old.Revoke(revoked.Leaf.SerialNumber), os.Remove(certFile)); err != nil {
		t.Fatal(err)
	}

	if _, err := ca.Rotate(dir, ca.Rotation{}); err == nil {
		t.Error("the list of an unknown CA is signed again")
	}
	if _, err := os.Stat(certFile); err == nil {
		t.Error("the failed rotation has saved a new CA")
	}
}

func TestFormerCAsOfAnIssuerFileCannotBeEdited(t *testing.T) {
	suite.Need(t, suite.Check)
	dir, passphrase := t.TempDir(), []byte("twelve characters")
	forged := must(must(ca.Init(dir, "example.org")).Issue(ca.Request{Name: "admin"}))
	since := time.Now().Add(-time.Hour)
	must(ca.Rotate(dir, ca.Rotation{Stolen: since}))
	text := must(must(ca.Rotate(dir, ca.Rotation{Stolen: time.Now()})).Export(passphrase))
	if got := must(ca.Import(text, passphrase)).Stolen(); !got.Equal(since) {
		t.Errorf("stolen since %v, want the first theft at %v", got, since)
	}
	if _, err := must(ca.Import(text, passphrase)).Renewal(forged.Leaf); err == nil {
		t.Error("a certificate of the stolen CA is renewed")
	}

	if _, err := ca.Import(bytes.ReplaceAll(text, []byte("STOLEN"), []byte("FORMER")), passphrase); err == nil {
		t.Error("the edited file is accepted")
	}
}

// TestNameConstraintsBindAThief signs with the issuing key, past the checks of Issue.
func TestNameConstraintsBindAThief(t *testing.T) {
	for _, c := range []struct {
		constraint, host string
		ok               bool
	}{
		{"*.example.org", "n1.example.org", true}, {"*.example.org", "login.bank.example", false},
		{"*.example.org", "10.0.0.1", false}, {"*.example.org", "::1", false}, {"10.0.0.0/8", "10.0.0.1", true},
		{"10.0.0.0/8", "n1.example.org", false}, {"10.0.0.1", "10.0.0.2", false}, {"::1", "::1", true},
	} {
		dir := t.TempDir()
		must(ca.Init(dir, "example.org", c.constraint))
		a := must(ca.Rotate(dir, ca.Rotation{Root: true}))
		r := ca.Request{Name: "n1", Role: identity.RoleBroker, DNS: []string{c.host}}
		if ip := net.ParseIP(c.host); ip != nil {
			r.DNS, r.IPs = nil, []net.IP{ip}
		}

		_, issueErr := a.Issue(r)
		issuer, key := a.Signer()
		leaf := must(x509.ParseCertificate(must(x509.CreateCertificate(nil, &x509.Certificate{DNSNames: r.DNS,
			SerialNumber: issuer.SerialNumber, IPAddresses: r.IPs, NotAfter: issuer.NotAfter}, issuer,
			must(a.Issue(ca.Request{Name: "a"})).Leaf.PublicKey, key))))
		if err := verify([]*x509.Certificate{leaf, issuer}, a.Root()); (err == nil) != c.ok || (issueErr == nil) != c.ok {
			t.Errorf("%+v: issue: %v; verify: %v", c, issueErr, err)
		}
	}
}

// TestStolenCAMustBeKnown: without its certificate, nothing could be marked as stolen or be retired.
func TestStolenCAMustBeKnown(t *testing.T) {
	dir := t.TempDir()
	must(ca.Init(dir, "example.org"))
	if err := os.Remove(filepath.Join(dir, ca.CertFile)); err != nil {
		t.Fatal(err)
	}
	if _, err := ca.Rotate(dir, ca.Rotation{Stolen: time.Now()}); err == nil {
		t.Error("--stolen is accepted, and has no effect")
	}
}
