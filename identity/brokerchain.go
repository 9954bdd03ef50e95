package identity

import (
	"crypto/fips140"
	"crypto/tls"
	"crypto/x509"
)

// verifyOnce makes VerifyConnection the only check of the broker's chain. That applies every rule of crypto/tls too,
// but caches verified signatures, so a client that reconnects checks none again.
func verifyOnce(conf *tls.Config) {
	// In FIPS mode, crypto/tls has further rules for chains.
	if conf.InsecureSkipVerify || fips140.Enabled() {
		return
	}

	verify := conf.VerifyConnection
	conf.InsecureSkipVerify = true
	conf.VerifyConnection = func(cs tls.ConnectionState) error {
		refusal := verify(cs)
		if refusal == nil {
			return nil
		}

		// Programs and Explain know the errors of crypto/tls, so those take precedence.
		presented := cs.PeerCertificates
		intermediates := CertPool(presented[1:]...)
		options := x509.VerifyOptions{Roots: conf.RootCAs, Intermediates: intermediates, DNSName: conf.ServerName}
		if _, err := presented[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: presented, Err: err}
		}
		return refusal
	}
}
