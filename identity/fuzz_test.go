package identity_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// fuzzRules are such that every sort of name decides something.
var fuzzRules = []identity.Rule{{From: "dns", Match: "*.b.test"}, {From: "email", Match: "a@b.test"},
	{From: "cn", Match: "x"}}

// FuzzSAN (P-04): any bytes where a certificate has its names give no identity, or one that x509 found there, too.
func FuzzSAN(f *testing.F) {
	san := func(uris ...string) []byte { return identitytest.SANExtension(uris...).Value }
	constructed := san(ordersID)
	constructed[2] |= 0x20
	seeds := [][]byte{san(ordersID), san(ordersID, ordersID), san(), san("https://x"), san(strings.Repeat("a", 3000)),
		{0x30, 0x84, 0xff, 0xff, 0xff, 0xff}, {0x30, 0x80, 0, 0}, {0x31, 0}, nil,
		append(san(ordersID), 0), {0x30, 0x03, 0x86, 0x7f, 0x61}, []byte("\x30\x0a\x82\x08a.b.test"), constructed,
		[]byte("\x30\x0a\xa2\x08a.b.test"), []byte("\x30\x0a\x82\x08A.b.test")}
	if len(seeds) != 15 {
		f.Fatalf("%d seeds", len(seeds))
	}

	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		f.Fatal(err)
	}

	mint := func(san []byte) (tls.Certificate, error) {
		return identitytest.TryMint(identitytest.Odd{Key: key,
			Extra: []pkix.Extension{{Id: []int{2, 5, 29, 17}, Value: san}}})
	}

	good, err := mint(seeds[0])
	if err != nil {
		f.Fatal(err)
	}
	if id, err := identity.Identify(good.Leaf, "test.example", nil); err != nil || id.Principal != ordersID {
		f.Fatal(id, err)
	}

	for _, s := range seeds {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := mint(b); err == nil { // else x509 does not read it, so nobody can present it
			agree(t, c.Leaf)
		}
	})
}

// FuzzCertificate (P-04): whatever byte of a certificate changes, it is refused, or x509 found the same names.
func FuzzCertificate(f *testing.F) {
	for name, o := range map[string]identitytest.Odd{ordersID: {URIs: []string{ordersID}},
		"a.b.test": {DNS: []string{"a.b.test"}}, "a@b.test": {Emails: []string{"a@b.test"}}} {
		c := identitytest.Mint(f, o)
		if id, err := identity.Identify(c.Leaf, "test.example", fuzzRules); err != nil {
			f.Fatal(id, err)
		}
		f.Add(c.Certificate[0], uint16(0), byte(0))
		// its tag, constructed
		f.Add(c.Certificate[0], uint16(bytes.Index(c.Certificate[0], []byte(name))-2), byte(0x20))
	}

	f.Add(identitytest.Mint(f, identitytest.Odd{Subject: pkix.Name{CommonName: "x"}}).Certificate[0], uint16(0),
		byte(0))
	f.Fuzz(func(t *testing.T, der []byte, at uint16, change byte) {
		if der = bytes.Clone(der); int(at) < len(der) {
			der[at] ^= change
		}
		if c, err := x509.ParseCertificate(der); err == nil {
			agree(t, c)
		}
	})
}

// agree checks that an identity is one of the names that x509 checks against name constraints.
func agree(t *testing.T, c *x509.Certificate) {
	t.Helper()
	id, err := identity.Identify(c, "test.example", fuzzRules)
	if (err == nil) != (id.Principal != "") {
		t.Fatalf("%q, %v", id.Principal, err)
	}
	if err != nil {
		return
	}

	kind, name, _ := strings.Cut(string(id.Principal), ":")
	good := false
	switch kind {
	case "spiffe":
		good = len(c.URIs) == 1 && c.URIs[0].String() == string(id.Principal)
	case "dns":
		good = len(c.URIs) == 0 &&
			slices.ContainsFunc(c.DNSNames, func(n string) bool { return strings.ToLower(n) == name })
	case "email":
		good = len(c.URIs) == 0 && slices.ContainsFunc(c.EmailAddresses, func(address string) bool {
			at := strings.LastIndex(address, "@") + 1
			return address[:at]+strings.ToLower(address[at:]) == name
		})
	case "cn":
		good = len(c.URIs) == 0 && strings.Contains(string(c.RawSubject), name)
	}

	if !good {
		t.Errorf("%q; x509 found %v %v %v in % x", id.Principal, c.URIs, c.DNSNames, c.EmailAddresses, c.Raw)
	}
}

// FuzzFiles (P-04): any text as certificates, key or revocation list is refused or read, without a panic; every
// certificate can be inspected.
func FuzzFiles(f *testing.F) {
	root := authorityOf(f, "root", nil, nil, nil)
	leaf := root.leaf(identitytest.Odd{}, root)
	key, err := x509.MarshalPKCS8PrivateKey(leaf.PrivateKey)
	if err != nil {
		f.Fatal(err)
	}

	list, err := x509.CreateRevocationList(rand.Reader,
		&x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour),
			RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(7),
				RevocationTime: time.Now()}}}, root.cert, root.key)
	if err != nil {
		f.Fatal(err)
	}

	certs := pemOf("CERTIFICATE", leaf.Certificate...)
	seeds := [][]byte{certs, pemOf("PRIVATE KEY", key), pemOf("X509 CRL", list), list, pemOf("RSA PRIVATE KEY", key),
		pemOf("EC PRIVATE KEY", key), pemOf("CERTIFICATE", nil), []byte("-----BEGIN"), nil}
	if len(seeds) != 9 {
		f.Fatalf("%d seeds", len(seeds))
	}

	issuers := []*x509.Certificate{root.cert}
	if n, err := identity.ParseCRLs(seeds[2], issuers); n != 1 || err != nil || identity.ParseKey(seeds[1]) != nil {
		f.Fatal(n, err)
	}

	for _, s := range seeds {
		f.Add(s)
	}

	caFile := filepath.Join(f.TempDir(), "roots.crt")
	if err := os.WriteFile(caFile, pemOf("CERTIFICATE", root.cert.Raw), 0o600); err != nil {
		f.Fatal(err)
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		_ = identity.ParseKey(b)
		identity.ParseCRLs(b, issuers)
		for _, roots := range []string{"", caFile} {
			r, err := identity.Inspect("file", b, identity.Options{TrustDomain: "test.example", CAFile: roots})
			if err == nil && r.Identity == "" && len(r.Errors) == 0 {
				t.Error("a certificate without identity is nobody's fault")
			}
		}
	})
}
