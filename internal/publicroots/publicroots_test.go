//go:build linux

package publicroots_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/waxwing-mq/waxwing/internal/publicroots"
)

// A process loads the system's CAs only once. So this must stay the only test of the package, and its CA must be the
// same each time it runs.
func TestAPrivateCAIsAddedToThePublicOnes(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true}
	private, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	file := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: private}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", file)
	t.Setenv("SSL_CERT_DIR", t.TempDir()) // as in the image, which has no CAs

	want, err := x509.SystemCertPool()
	if err != nil {
		t.Fatal(err)
	}
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			want.AppendCertsFromPEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}))
		}
	}

	if !publicroots.Pool().Equal(want) {
		t.Error("the pool is not the private CA together with Mozilla's")
	}
}
