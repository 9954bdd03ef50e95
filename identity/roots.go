package identity

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
)

// RootsOf returns the trusted roots that are in a chain or have signed a certificate of it, unless their keys are
// revoked. It does not verify the chain.
func (s *Source) RootsOf(chain []*x509.Certificate) []*x509.Certificate {
	return s.current.Load().rootsOf(chain)
}

func (s *snapshot) rootsOf(chain []*x509.Certificate) (roots []*x509.Certificate) {
	for _, root := range s.files.cas {
		below := func(c *x509.Certificate) bool {
			return c.Equal(root) || bytes.Equal(c.RawIssuer, root.RawSubject) && c.CheckSignatureFrom(root) == nil
		}
		if !s.keyRevoked(SPKIHash(root)) && !slices.ContainsFunc(roots, root.Equal) && slices.ContainsFunc(chain, below) {
			roots = append(roots, root)
		}
	}
	return roots
}

// Roots returns the certificates in the node's CA file, unless their keys are revoked.
func (s *Source) Roots() []*x509.Certificate {
	snap := s.current.Load()
	isRevoked := func(root *x509.Certificate) bool { return snap.keyRevoked(SPKIHash(root)) }
	return slices.DeleteFunc(slices.Clone(snap.files.cas), isRevoked)
}

// KeyRevoked reports whether the replicated revocation list has the key with this SPKIHash.
func (s *Source) KeyRevoked(key [32]byte) bool { return s.current.Load().keyRevoked(key) }

func (s *snapshot) keyRevoked(key [32]byte) bool {
	return s.revoked.has(keyTarget(key))
}

// Chain is the node's own certificate with its intermediates. The result is read-only.
func (s *Source) Chain() []*x509.Certificate { return s.current.Load().files.chain }

// Root returns the newest trusted root of the node's own certificate, or nil while that certificate is expired.
func (s *Source) Root() *x509.Certificate { return s.current.Load().root() }

// WithoutRetired returns a chain without the cross-certificates from retired roots. After a change of the root, the
// issuing CA appears in a chain once for each root, the newest last. OpenSSL tries only the first of these, and would
// fail if its root is no longer trusted (docs/internals/identity.md).
func (s *Source) WithoutRetired(chain []*x509.Certificate) []*x509.Certificate {
	return s.current.Load().withoutRetired(chain)
}

func (s *snapshot) withoutRetired(chain []*x509.Certificate) []*x509.Certificate {
	last := chain[len(chain)-1]
	return slices.DeleteFunc(slices.Clone(chain), func(c *x509.Certificate) bool {
		isCross := c != last && SPKIHash(c) == SPKIHash(last)
		return isCross && s.rootsOf([]*x509.Certificate{c}) == nil && s.rootsOf([]*x509.Certificate{last}) != nil
	})
}

// certificate returns what the node presents.
func (s *snapshot) certificate() tls.Certificate {
	cert := *s.files.cert
	cert.Certificate = nil
	for _, c := range s.withoutRetired(s.files.chain) {
		cert.Certificate = append(cert.Certificate, c.Raw)
	}
	return cert
}
