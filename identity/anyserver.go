package identity

import (
	"cmp"
	"crypto/tls"
)

// AnyServerConfig returns the config for a TLS 1.3 server that is not a broker. Without CAFile it trusts the CAs of
// this machine, and without CertFile it presents no certificate.
func (o *ClientOptions) AnyServerConfig(host string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS13, ServerName: cmp.Or(o.ServerName, host)}
	if o.CertFile != "" {
		cert, err := loadPair(o.CertFile, cmp.Or(o.KeyFile, o.CertFile), o.AnyKeyMode)
		if err != nil {
			return nil, err
		}
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	}

	if o.CAFile != "" {
		roots, err := ReadCertificates(o.CAFile)
		if err != nil {
			return nil, err
		}
		c.RootCAs = CertPool(roots...)
	}
	return c, nil
}
