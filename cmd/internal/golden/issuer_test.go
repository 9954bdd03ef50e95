package golden

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"testing"
	"time"

	"golang.org/x/crypto/argon2"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestReleasedIssuerFileIsStillRead spells out the issuer file of 0.1.0, as it is during a change of the root after a
// theft. It holds a private key, so no set has it. Add to this test for a new format, and change nothing.
//
// Catalogue: U-02.
func TestReleasedIssuerFileIsStillRead(t *testing.T) {
	suite.Need(t, suite.Check)
	newCA := func() (*x509.Certificate, *ecdsa.PrivateKey) {
		cert, key := must(ca.NewWith(ca.Options{TrustDomain: "test.example", URIConstraint: true})).Signer()
		return cert, key.(*ecdsa.PrivateKey)
	}
	block := func(kind string, b []byte, headers map[string]string) []byte {
		return pem.EncodeToMemory(&pem.Block{Type: kind, Headers: headers, Bytes: b})
	}
	issuing, key := newCA()
	cross, _ := newCA()
	former, _ := newCA()
	stolen, _ := newCA()
	crossPEM := block("CERTIFICATE", cross.Raw, nil)
	formerPEM := append(block("WAXWING FORMER CA", former.Raw, nil),
		block("WAXWING STOLEN CA", stolen.Raw, map[string]string{"Since": "2000-01-01T00:10:00.5Z"})...)

	passphrase, salt, nonce := derive("passphrase"), derive("salt")[:16], derive("nonce")[:12]
	for version, secret := range map[byte][]byte{
		0x01: argon2.IDKey(passphrase, salt, 3, 64<<10, 4, 32),
		0x81: must(pbkdf2.Key(sha256.New, string(passphrase), salt, 600_000, 32)),
	} {
		sealed := must(cipher.NewGCM(must(aes.NewCipher(secret)))).Seal(slices.Concat([]byte{version}, salt, nonce),
			nonce, must(x509.MarshalPKCS8PrivateKey(key)), slices.Concat(issuing.Raw, crossPEM, formerPEM))
		a, err := ca.Import(slices.Concat(block("WAXWING ENCRYPTED ISSUING KEY", sealed, nil), crossPEM,
			block("CERTIFICATE", issuing.Raw, nil), formerPEM), passphrase)
		accept(t, err)
		if _, got := a.Signer(); !key.Equal(got) || a.TrustDomain != "test.example" ||
			!slices.EqualFunc(a.Chain(), []*x509.Certificate{cross, issuing}, (*x509.Certificate).Equal) {
			t.Errorf("version %#x: another key or chain, for %q", version, a.TrustDomain)
		}
		if f := a.Former(); len(f) != 2 || !f[0].Equal(former) || !f[0].Stolen.IsZero() || !f[1].Equal(stolen) ||
			!f[1].Stolen.Equal(readAt.Add(time.Second/2)) {
			t.Errorf("version %#x: %d former CAs, stolen since %v", version, len(f), a.Stolen())
		}
	}
}
