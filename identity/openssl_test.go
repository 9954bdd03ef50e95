package identity_test

import (
	"bytes"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// openssl runs the program in a folder.
func openssl(t *testing.T, dir string, list ...string) {
	t.Helper()
	cmd := exec.Command("openssl", list...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("openssl %v: %v\n%s", list, err, out)
	}
}

// opensslExtensions are those of a CA, of a client and of a broker.
const opensslExtensions = `[ca]
basicConstraints=critical,CA:true
keyUsage=critical,keyCertSign,cRLSign
subjectKeyIdentifier=hash
[client]
basicConstraints=critical,CA:false
keyUsage=critical,digitalSignature
extendedKeyUsage=clientAuth
subjectAltName=URI:spiffe://test.example/client/orders
[broker]
basicConstraints=critical,CA:false
keyUsage=critical,digitalSignature
extendedKeyUsage=serverAuth,clientAuth
subjectAltName=URI:spiffe://test.example/broker/n1,DNS:localhost
`

// opensslPKI makes a root, an intermediate and, per kind of key, a client and a broker certificate with a chain.
type opensslPKI struct {
	t   *testing.T
	dir string
}

func newOpensslPKI(t *testing.T) *opensslPKI {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("interoperation: the openssl program is not installed here")
	}

	p := &opensslPKI{t, t.TempDir()}
	p.write("ext.cnf", []byte(opensslExtensions))
	openssl(t, p.dir, "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "root.key")
	openssl(t, p.dir, "req", "-x509", "-new", "-key", "root.key", "-subj", "/O=Shop/CN=Root", "-days", "30", "-out",
		"root.crt")
	openssl(t, p.dir, "genrsa", "-out", "middle.key", "2048")
	p.sign("middle", "ca", "root")
	return p
}

// sign makes a certificate for an existing key.
func (p *opensslPKI) sign(name, section, issuer string) {
	p.t.Helper()
	openssl(p.t, p.dir, "req", "-new", "-key", name+".key", "-subj", "/O=Shop/CN="+name, "-out", name+".csr")
	openssl(p.t, p.dir, "x509", "-req", "-in", name+".csr", "-CA", issuer+".crt", "-CAkey", issuer+".key",
		"-CAcreateserial", "-days", "20", "-extfile", "ext.cnf", "-extensions", section, "-out", name+".crt")
}

func (p *opensslPKI) path(name string) string { return filepath.Join(p.dir, name) }

func (p *opensslPKI) read(name string) []byte {
	p.t.Helper()
	b, err := os.ReadFile(p.path(name))
	if err != nil {
		p.t.Fatal(err)
	}
	return b
}

func (p *opensslPKI) write(name string, b []byte) {
	p.t.Helper()
	if err := os.WriteFile(p.path(name), b, 0o600); err != nil {
		p.t.Fatal(err)
	}
}

// chain puts leaf and intermediate into one file, changed by edit.
func (p *opensslPKI) chain(name string, edit func([]byte) []byte) {
	b := append(p.read(name+".crt"), p.read("middle.crt")...)
	p.write(name+".pem", edit(b))
}

func same(b []byte) []byte { return b }

func crlf(b []byte) []byte { return bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n")) }

func talkative(b []byte) []byte {
	return append([]byte("Certificate:\n    Data: told by a person\n\n"), b...)
}

// TestOpensslCertificates uses certificates that openssl made, on both ends: intermediate chains, keys as PKCS#1, SEC1
// and PKCS#8, ECDSA, RSA and Ed25519, CRLF line ends and text around the PEM.
func TestOpensslCertificates(t *testing.T) {
	suite.Need(t, suite.Full)
	p := newOpensslPKI(t)
	for name, c := range map[string]struct {
		key  [][]string
		edit func([]byte) []byte
	}{
		"ECDSA SEC1":   {[][]string{{"ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "KEY"}}, same},
		"ECDSA params": {[][]string{{"ecparam", "-name", "secp384r1", "-genkey", "-out", "KEY"}}, talkative},
		"ECDSA PKCS8": {[][]string{{"genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-384", "-out",
			"KEY"}}, crlf},
		"RSA PKCS1": {[][]string{{"genrsa", "-traditional", "-out", "KEY", "2048"}}, same},
		"RSA PKCS8 CRLF": {[][]string{{"genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:3072", "-out",
			"KEY"}}, crlf},
		"Ed25519": {[][]string{{"genpkey", "-algorithm", "ed25519", "-out", "KEY"}}, same},
	} {
		t.Run(name, func(t *testing.T) {
			p.t = t
			for _, role := range []string{"broker", "client"} {
				for _, step := range c.key {
					list := append([]string(nil), step...)
					for i := range list {
						if list[i] == "KEY" {
							list[i] = role + ".key"
						}
					}
					openssl(t, p.dir, list...)
				}

				p.sign(role, role, "middle")
				p.chain(role, c.edit)
				p.write(role+".key", c.edit(p.read(role+".key")))
			}

			p.runHandshake()
		})
	}
}

// runHandshake does a handshake with certificates that openssl made.
func (p *opensslPKI) runHandshake() {
	t := p.t
	t.Helper()
	source, err := identity.Open(identity.Options{TrustDomain: "test.example", CertFile: p.path("broker.pem"),
		KeyFile: p.path("broker.key"), CAFile: p.path("root.crt")})
	if err != nil {
		t.Fatal(err)
	}

	client, err := identity.OpenClient(identity.ClientOptions{CertFile: p.path("client.pem"),
		KeyFile: p.path("client.key"), CAFile: p.path("root.crt")})
	if err != nil {
		t.Fatal(err)
	}

	m := runHandshake(source.ServerConfig(identity.ClientPort), client.Config("localhost"))
	if m.clientErr != nil || m.serverErr != nil {
		t.Fatal(m.clientErr, m.serverErr)
	}
	if peer, err := source.Peer(m.server); err != nil || peer.Principal != ordersID {
		t.Errorf("%+v, %v", peer, err)
	}
}

// TestOpensslRevocationList uses a list that openssl signed.
func TestOpensslRevocationList(t *testing.T) {
	suite.Need(t, suite.Full)
	p := newOpensslPKI(t)
	for _, role := range []string{"broker", "client"} {
		openssl(t, p.dir, "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", role+".key")
		p.sign(role, role, "middle")
		p.chain(role, same)
	}

	p.write("index.txt", nil)
	p.write("number", []byte("01\n"))
	p.write("ca.cnf", []byte("[ca]\ndefault_ca=d\n[d]\ndatabase=index.txt\ncrlnumber=number\ndefault_md=sha256\n"+
		"default_crl_days=5\n"))
	sign := func() {
		openssl(t, p.dir, "ca", "-config", "ca.cnf", "-gencrl", "-keyfile", "middle.key", "-cert", "middle.crt", "-out",
			"crl.pem")
	}

	sign()
	source, err := identity.Open(identity.Options{TrustDomain: "test.example", CertFile: p.path("broker.pem"),
		KeyFile: p.path("broker.key"), CAFile: p.path("root.crt"), CRLFile: p.path("crl.pem")})
	if err != nil {
		t.Fatal(err)
	}

	client, err := identity.OpenClient(identity.ClientOptions{CertFile: p.path("client.pem"),
		KeyFile: p.path("client.key"), CAFile: p.path("root.crt"), Sessions: true})
	if err != nil {
		t.Fatal(err)
	}

	m := runHandshake(source.ServerConfig(identity.ClientPort), client.Config("localhost"))
	peer, err := source.Peer(m.server)
	if err != nil {
		t.Fatal(err)
	}

	changed, cancel := source.Changed()
	defer cancel()

	openssl(t, p.dir, "ca", "-config", "ca.cnf", "-revoke", "client.crt", "-keyfile", "middle.key", "-cert",
		"middle.crt")
	sign()
	if err := source.Reload(); err != nil {
		t.Fatal(err)
	}

	<-changed
	if err := source.Recheck(&peer); err == nil {
		t.Error("a live connection survives the revocation list")
	}

	m = runHandshake(source.ServerConfig(identity.ClientPort), client.Config("localhost"))
	if _, err := source.Peer(m.server); err == nil || !m.server.DidResume {
		t.Errorf("a revoked client has resumed its session: %t, and got %v; want a refusal", m.server.DidResume, err)
	}

	// A list of an issuer that nobody knows takes no other list away.
	openssl(t, p.dir, "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
		"evil.key", "-subj", "/O=Evil/CN=middle", "-days", "3", "-out", "evil.crt")
	openssl(t, p.dir, "ca", "-config", "ca.cnf", "-gencrl", "-keyfile", "evil.key", "-cert", "evil.crt", "-out",
		"crl.pem")
	if err := source.Reload(); err != nil {
		t.Error(err)
	}
	if err := source.Recheck(&peer); err == nil {
		t.Error("a foreign list replaced the good one")
	}
}

// TestOpensslNameConstraints has Go and openssl verify what the CA of this program issues with the constraint on
// URIs: its certificates are good for identities of its trust domain, and for any host.
func TestOpensslNameConstraints(t *testing.T) {
	pki := identitytest.NewWith(t, ca.Options{URIConstraint: true})
	parent, parentKey := pki.Signer()
	odd := func(uri string) []byte {
		return identitytest.Mint(t, identitytest.Odd{URIs: []string{uri}, DNS: []string{"shop.example"},
			Parent: parent, ParentKey: parentKey}).Certificate[0]
	}

	_, err := exec.LookPath("openssl")
	installed := err == nil
	if !installed {
		t.Log("interoperation: the openssl program is not installed here; only Go is asked")
	}

	p := &opensslPKI{t, pki.Dir}
	p.write("issuing.crt", pemOf("CERTIFICATE", parent.Raw))
	for name, c := range map[string]struct {
		der []byte
		ok  bool
	}{
		"client": {pki.Client("orders").Leaf.Raw, true},
		"broker": {pki.Broker("n1").Leaf.Raw, true},
		"broker, any host": {pki.Must(ca.Request{Name: "n2", Role: identity.RoleBroker,
			DNS: []string{"a.other.example", "localhost"}}).Leaf.Raw, true},
		"any host":             {odd(ordersID), true},
		"another trust domain": {odd("spiffe://other.example/client/orders"), false},
	} {
		leaf, err := x509.ParseCertificate(c.der)
		if err != nil {
			t.Fatal(err)
		}

		between := x509.NewCertPool()
		between.AddCert(parent)
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: pki.Roots(), Intermediates: between,
			KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); (err == nil) != c.ok {
			t.Errorf("%s, Go: %v", name, err)
		}
		if !installed {
			continue
		}

		p.write("leaf.crt", pemOf("CERTIFICATE", c.der))
		out, err := exec.Command("openssl", "verify", "-x509_strict", "-CAfile", p.path("roots.crt"), "-untrusted",
			p.path("issuing.crt"), p.path("leaf.crt")).CombinedOutput()
		if (err == nil) != c.ok {
			t.Errorf("%s, openssl: %v\n%s", name, err, out)
		}
	}
}
