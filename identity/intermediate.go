package identity

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// missingIntermediate returns an error if a chain is only a leaf that is neither self-signed nor issued by one of the
// roots. A leaf that an unknown root has issued directly looks the same, but is rare. certName and rootsName name the
// files in the error.
func missingIntermediate(certName string, chain []*x509.Certificate, rootsName string, roots []*x509.Certificate,
) *TLSError {
	issued := func(c *x509.Certificate) bool { return bytes.Equal(c.RawSubject, chain[0].RawIssuer) }
	if len(chain) != 1 || issued(chain[0]) || slices.ContainsFunc(roots, issued) {
		return nil
	}
	return &TLSError{
		What: fmt.Sprintf("intermediate missing: the issuer %q is neither in %s nor in %s", chain[0].Issuer, certName,
			rootsName),
		Next: "append the certificate of the intermediate CA to " + certName +
			", or check the CA file if that issuer is a root"}
}

// Explain is like the function Explain, but also knows the client's files, and so recognises a missing intermediate at
// either end.
func (s *ClientSource) Explain(err error) *TLSError {
	s.mu.Lock()
	f, o := s.loaded, &s.options
	s.mu.Unlock()

	var missing *TLSError
	if failed, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		// The client has refused the broker's chain.
		if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
			missing = missingIntermediate("the broker's tls.cert", failed.UnverifiedCertificates, o.provided.name(o.CAFile),
				f.cas)
		}
	} else if strings.Contains(err.Error(), "tls: unknown certificate authority") && len(f.cert.Certificate) == 1 {
		// The broker has refused the client's chain.
		missing = missingIntermediate(o.provided.name(o.CertFile), []*x509.Certificate{f.cert.Leaf},
			o.provided.name(o.CAFile), f.cas)
	}

	if missing == nil {
		return Explain(err)
	}

	missing.Err = err
	return missing
}
