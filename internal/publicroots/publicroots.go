// Package publicroots has the CAs by which a node verifies servers on the internet, such as a bucket's or an OIDC
// issuer's. They have no part in the connections of clients and nodes.
//
// This package is not part of the stable API, and may change in any release.
package publicroots

import (
	"crypto/x509"
	"encoding/pem"
	"os"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// Pool returns the CAs of the system, or Mozilla's where it has none, as in the container image. The CAs in
// SSL_CERT_FILE are added to either, so that a private store does not make public servers unreachable.
func Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	if private, err := os.ReadFile(os.Getenv("SSL_CERT_FILE")); err == nil {
		pool.AppendCertsFromPEM(private)
	}
	if system, err := x509.SystemCertPool(); err == nil && !system.Equal(pool) {
		return system
	}

	for root := range bundle.Roots() {
		if root.Constraint == nil { // a root with a constraint is being distrusted
			pool.AppendCertsFromPEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}))
		}
	}
	return pool
}
