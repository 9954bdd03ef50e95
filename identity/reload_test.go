package identity_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// openSource opens a source on files that the test may change.
func openSource(t *testing.T, pki *identitytest.PKI) (*identity.Source, identitytest.Files) {
	t.Helper()
	f := pki.Save("n1", pki.Broker("n1"))
	s, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert, KeyFile: f.Key,
		CAFile: f.CA})
	if err != nil {
		t.Fatal(err)
	}
	return s, f
}

// TestReloadGoodAndBad changes files under a running source.
func TestReloadGoodAndBad(t *testing.T) {
	pki, other := identitytest.New(t), identitytest.New(t)
	source, f := openSource(t, pki)
	first := source.Status()
	if err := source.Reload(); err != nil || source.Status().Generation != first.Generation {
		t.Errorf("a reload of the same files: %v, generation %d", err, source.Status().Generation)
	}

	read := func(name string) []byte {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}

	write := func(name string, b []byte) {
		if err := ca.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	roots := read(f.CA)
	stranger := other.Broker("n1")
	client := pki.Client("orders")
	for name, bad := range map[string]struct {
		file string
		text []byte
		want string
	}{
		"empty": {f.Cert, nil, "no certificate"},
		"garbage": {f.Cert, []byte("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
			"certificate 1"},
		"another key's": {f.Cert, pki.Broker("n1").CertPEM, "not the key"},
		"no key":        {f.Key, []byte("nothing"), "no private key"},
		"encrypted key": {f.Key,
			[]byte("-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n"),
			"openssl pkey"},
		"roots of somebody else": {f.CA, other.RootsPEM(), "does not chain to"},
	} {
		before := read(bad.file)
		write(bad.file, bad.text)
		if err := source.Reload(); err == nil || !strings.Contains(err.Error(), bad.want) {
			t.Errorf("%s: %v, want %q", name, err, bad.want)
		}
		if source.Status().LastError == nil || source.Status().Generation != first.Generation {
			t.Errorf("%s: status %+v", name, source.Status())
		}

		write(bad.file, before)
		if m := runHandshake(source.ServerConfig(identity.ClientPort),
			clientSource(t, pki.ClientFiles("orders")).Config("localhost")); m.clientErr != nil || m.serverErr != nil {
			t.Errorf("%s: what was loaded before is not in use: %v, %v", name, m.clientErr, m.serverErr)
		}
	}

	// New roots beside the old ones, and a certificate below them: the generation rises, both ends agree.
	changed, cancel := source.Changed()
	defer cancel()

	write(f.CA, append(append([]byte(nil), roots...), other.RootsPEM()...))
	write(f.Key, stranger.KeyPEM)
	write(f.Cert, stranger.CertPEM)
	if err := source.Reload(); err != nil {
		t.Fatal(err)
	}

	<-changed
	if source.Status().Generation == first.Generation {
		t.Error("new roots kept the generation")
	}

	// The old root goes: a live connection below it must end.
	clientCert := client.TLS()
	m := present(source, other, &clientCert, identity.ALPNClient)
	peer, err := source.Peer(m.server)
	if err != nil {
		t.Fatal(err)
	}

	write(f.CA, other.RootsPEM())
	if err := source.Reload(); err != nil {
		t.Fatal(err)
	}
	if err := source.Recheck(&peer); err == nil {
		t.Error("a connection survives that its issuer is no longer trusted")
	}
}

// runUnwatched runs a source whose folder is away when it is to be watched, which fails like a system that has no
// watches left. The files are back when it returns. Call it in a synctest bubble.
func runUnwatched(t *testing.T, source *identity.Source, f identitytest.Files) (stop func()) {
	t.Helper()
	dir := filepath.Dir(f.Cert)
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- source.Run(ctx) }()
	synctest.Wait()
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}

	return func() {
		t.Helper()
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("run: %v", err)
		}
	}
}

// TestUnwatchedFiles: without watches, the poll finds the new certificate.
func TestUnwatchedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := identitytest.New(t)
		source, f := openSource(t, pki)
		defer runUnwatched(t, source, f)()

		time.Sleep(time.Second) // past the first look
		if next := pki.Save("n1", pki.Broker("n1")); next != f {
			t.Fatalf("saved as %+v, not %+v", next, f)
		}

		before := source.Status().LoadedAt
		time.Sleep(time.Minute)
		synctest.Wait()
		if !source.Status().LoadedAt.After(before) {
			t.Error("the new certificate was not found")
		}
	})
}

// TestChangeBeforeTheWatch: no event reports a change between Open and Run, and it must not wait for the poll.
func TestChangeBeforeTheWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := identitytest.New(t)
		source, f := openSource(t, pki)
		next := pki.Broker("n1")
		pki.Save("n1", next)
		defer runUnwatched(t, source, f)()
		time.Sleep(time.Second)
		if !source.Leaf().Equal(next.Leaf) {
			t.Error("the new certificate was not found")
		}
	})
}

// TestExpiryWarning: a running node warns once when a third of the lifetime of its short-lived certificate is left, and
// again when the next certificate is that old.
func TestExpiryWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := identitytest.New(t)
		save := func() identitytest.Files {
			return pki.Save("n1", pki.Must(ca.Request{Name: "n1", Role: identity.RoleBroker, TTL: 3 * time.Hour}))
		}
		f := save()
		log, err := os.Create(filepath.Join(t.TempDir(), "log")) // a buffer would need a lock
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()

		source, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert,
			KeyFile: f.Key, CAFile: f.CA, Logger: slog.New(slog.NewTextHandler(log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		defer runUnwatched(t, source, f)()

		warned := func(after time.Duration, want int) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			said, _ := os.ReadFile(log.Name())
			if n := strings.Count(string(said), "certificate ends soon"); n != want {
				t.Errorf("%d warnings, want %d:\n%s", n, want, said)
			}
		}

		warned(110*time.Minute, 0)
		warned(15*time.Minute, 1)
		warned(30*time.Minute, 1)
		save()
		warned(110*time.Minute, 1)
		warned(15*time.Minute, 2)
	})
}

// TestKeyModes refuses a key that everybody can read, and says what to run, unless AnyKeyMode accepts it.
func TestKeyModes(t *testing.T) {
	pki := identitytest.New(t)
	f := pki.Save("n1", pki.Broker("n1"))
	for mode, ok := range map[os.FileMode]bool{0o600: true, 0o640: true, 0o400: true, 0o644: false, 0o604: false,
		0o601: false} {
		if err := os.Chmod(f.Key, mode); err != nil {
			t.Fatal(err)
		}
		for _, anyMode := range []bool{false, true} {
			_, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert,
				KeyFile: f.Key, CAFile: f.CA, AnyKeyMode: anyMode})
			if (err == nil) != (ok || anyMode) || err != nil && !strings.Contains(err.Error(), "chmod 600 "+f.Key) {
				t.Errorf("mode %04o, AnyKeyMode %v: %v", mode, anyMode, err)
			}
		}
	}
}

// TestNodeOfCertificate: a node starts only with its own certificate.
func TestNodeOfCertificate(t *testing.T) {
	pki := identitytest.New(t)
	f := pki.Save("n1", pki.Broker("n1"))
	for node, want := range map[string]string{"": "", "n1": "", "n2": `belongs to node "n1"`} {
		_, err := identity.Open(identity.Options{Node: node, TrustDomain: identitytest.TrustDomain, CertFile: f.Cert,
			KeyFile: f.Key, CAFile: f.CA})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("node %q: %v, want %q", node, err, want)
		}
	}
}

// TestRules map certificates without URI SAN, exactly one name each.
func TestRules(t *testing.T) {
	pki := identitytest.New(t)
	parent, parentKey := pki.Signer()
	f := pki.Save("n1", pki.Broker("n1"))
	source, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert,
		KeyFile: f.Key, CAFile: f.CA,
		Rules: []identity.Rule{{From: "dns", Match: "*.clients.example"}, {From: "email", Match: "ops@example.org"},
			{From: "cn", Match: "legacy"}}})

	longest := strings.Repeat("a", 2_048-len("dns:.clients.example")) + ".clients.example"
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		odd  identitytest.Odd
		want string // principal, or "" and the reason
		why  identity.Reason
	}{
		"dns": {identitytest.Odd{DNS: []string{"a.clients.example", "other.example"}},
			"dns:a.clients.example", ""},
		"longest dns":          {identitytest.Odd{DNS: []string{longest}}, "dns:" + longest, ""},
		"dns that is too long": {identitytest.Odd{DNS: []string{"a" + longest}}, "", identity.ReasonBadIdentity},
		"two dns": {identitytest.Odd{DNS: []string{"a.clients.example", "b.clients.example"}}, "",
			identity.ReasonAmbiguous},
		"one label only": {identitytest.Odd{DNS: []string{"a.b.clients.example"}}, "",
			identity.ReasonNoIdentity},
		"email":      {identitytest.Odd{Emails: []string{"ops@example.org"}}, "email:ops@example.org", ""},
		"email case": {identitytest.Odd{Emails: []string{"Ops@example.org"}}, "", identity.ReasonNoIdentity},
		"first rule wins": {identitytest.Odd{DNS: []string{"a.clients.example"},
			Emails: []string{"ops@example.org"}}, "dns:a.clients.example", ""},
		"a URI SAN comes first": {identitytest.Odd{URIs: []string{ordersID}, DNS: []string{"a.clients.example"}},
			ordersID, ""},
		"a bad SPIFFE ID is not mapped": {identitytest.Odd{URIs: []string{"spiffe://other.example/x"},
			DNS: []string{"a.clients.example"}}, "", identity.ReasonBadIdentity},
	} {
		t.Run(name, func(t *testing.T) {
			c.odd.Parent, c.odd.ParentKey = parent, parentKey
			cert := identitytest.Mint(t, c.odd)
			m := present(source, pki, &cert, identity.ALPNClient)
			p, err := source.Peer(m.server)
			if string(p.Principal) != c.want || (err == nil) != (c.why == "") {
				t.Errorf("%q, %v; want %q %s", p.Principal, err, c.want, c.why)
			}
		})
	}

	if _, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert, KeyFile: f.Key,
		CAFile: f.CA, Rules: []identity.Rule{{From: "dns", Match: "a*.x"}, {From: "shoe", Match: "x"}}}); err == nil ||
		!strings.Contains(err.Error(), "rule 1") || !strings.Contains(err.Error(), "rule 2") {
		t.Errorf("bad rules: %v", err)
	}
}

func TestCheckGODEBUG(t *testing.T) {
	for value, ok := range map[string]bool{"": true, "http2client=0": true, "fips140=on": true, "tls10server=1": false,
		"a=b, tlsrsakex=1": false, "x509usepolicies=0": false} {
		if err := identity.CheckGODEBUG(value); (err == nil) != ok {
			t.Errorf("%q: %v", value, err)
		}
	}
}

// FuzzParseID: no text is accepted in two spellings, and none with a character that a policy would read.
func FuzzParseID(f *testing.F) {
	seeds := []string{ordersID, "spiffe://test.example/broker/n1", "spiffe://test.example/ns/a/sa/b",
		"spiffe://test.example/", "SPIFFE://test.example/x", "spiffe://test.example/a%2fb", "spiffe://test.example/..",
		""}
	if len(seeds) < 8 {
		f.Fatal("seeds are missing")
	}

	for _, s := range seeds {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		id, err := identity.ParseID(s, "test.example")
		if err != nil {
			return
		}
		if string(id.Principal) != s || strings.ContainsAny(s, "*>{}%?#@\\ \x00") || strings.Contains(s+"/", "/../") ||
			strings.HasSuffix(s, "/") || !strings.HasPrefix(s, "spiffe://test.example/") {
			t.Errorf("%q is accepted as %q", s, id.Principal)
		}
		if (id.Role == identity.RoleBroker) != strings.HasPrefix(s, "spiffe://test.example/broker/") {
			t.Errorf("%q has role %v", s, id.Role)
		}
	})
}
