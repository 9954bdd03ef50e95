package identity

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/lineage"
)

// The ALPN protocols in which an issuing node takes a certificate request on its client port.
const (
	ALPNEnroll = "waxwing-enroll/1" // without a client certificate; the request has a token
	ALPNRenew  = "waxwing-renew/1"  // with the certificate to renew
)

// RenewalGrace is how long an expired certificate can still be renewed. Nothing else accepts it.
const RenewalGrace = 30 * 24 * time.Hour

// Backdate is how long before their creation the certificates of package ca are valid, for clocks that are behind.
const Backdate = 5 * time.Minute

// Lifetime returns for how long a certificate was issued, without Backdate.
func Lifetime(c *x509.Certificate) time.Duration {
	if lineage.Marked(SerialText(c.SerialNumber)) {
		return c.NotAfter.Sub(c.NotBefore) - Backdate
	}
	return c.NotAfter.Sub(c.NotBefore)
}

// IsCertificateRequest reports whether an ALPN protocol is that of enrolment or renewal. Source.Peer refuses both.
func IsCertificateRequest(alpn string) bool { return alpn == ALPNEnroll || alpn == ALPNRenew }

// requestConfig returns the config for enrolment or renewal. It speaks no other protocol and resumes no session.
func (s *snapshot) requestConfig(alpn string) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*s.files.cert},
		NextProtos: []string{alpn}, SessionTicketsDisabled: true}
	if alpn == ALPNRenew {
		c.ClientAuth = tls.RequireAnyClientCert // TLS proves possession of the key, and Renewable checks the rest
		return c
	}
	for _, root := range s.roots { // while the root changes, a token may name either
		c.Certificates[0].Certificate = append(slices.Clip(c.Certificates[0].Certificate), root.Raw)
	}
	return c
}

// root returns the trusted root of the node's own certificate, or nil if that has expired. Other roots of tls.ca may
// be meant for clients only, so a client must not learn to trust them.
func (s *snapshot) root() (root *x509.Certificate) {
	_, _ = verifyChain(s.brokers, s.files.chain, s.trust, peerUsages, func(p *validChain) error {
		for _, c := range s.roots {
			if SPKIHash(c) == p.certs[len(p.certs)-1].spki && (root == nil || c.NotAfter.After(root.NotAfter)) {
				root = c
			}
		}
		return nil
	})
	return root
}

// RootFingerprint returns the value of Token.Root for this node. ok is false while its certificate is expired.
func (s *Source) RootFingerprint() (sum [32]byte, ok bool) {
	root := s.current.Load().root()
	if root == nil {
		return sum, false
	}
	return sha256.Sum256(root.Raw), true
}

// Leaf is the node's own certificate.
func (s *Source) Leaf() *x509.Certificate { return s.current.Load().files.cert.Leaf }

// TrustDomain is the trust domain of the node.
func (s *Source) TrustDomain() string { return s.options.TrustDomain }

// Renewable applies the rules of the client port to a client's chain, and those of the peer port to a node's. Unlike
// them, it accepts a leaf that has expired within RenewalGrace. presented has at least the leaf.
func (s *Source) Renewable(presented []*x509.Certificate) (ID, error) {
	n := s.current.Load()
	id, identityErr := identify(presented[0], s.options.TrustDomain, s.options.Rules)
	port := ClientPort
	usages := clientUsages
	if id.Role == RoleBroker {
		port, usages = PeerPort, peerUsages
	}

	err := n.trust.verifyRenewable(presented, usages, func(p *validChain) error { return n.refusePath(id, p) })
	if err != nil {
		return ID{}, named(err, id)
	}
	if identityErr != nil {
		return ID{}, identityErr
	}
	return id, n.allowed(port, id)
}

// verifyRenewable is verifyChain at the last moment at which the leaf was valid.
func (t *trust) verifyRenewable(presented []*x509.Certificate, usages []x509.ExtKeyUsage,
	refuse func(*validChain) error) error {
	end := presented[0].NotAfter
	if time.Since(end) > RenewalGrace {
		return &RefusedError{Reason: ReasonExpired, Detail: fmt.Sprintf("it expired at %s, and can only be renewed for "+
			"%d days after that; get a new one with 'waxwing cert enroll' or 'waxwing cert issue'",
			end.UTC().Format(time.RFC3339), RenewalGrace/(24*time.Hour))}
	}

	chains, err := t.verify(presented, usages, earlier(time.Now(), end))
	if err == nil {
		_, err = chains.longest(refuse)
	}
	return err
}

// RenewalConfig returns the config of a renewal of the client's certificate.
func (s *ClientSource) RenewalConfig(serverName string) *tls.Config {
	c := s.Config(serverName)
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.loaded
	c.NextProtos = []string{ALPNRenew}
	c.ClientSessionCache = nil
	c.VerifyConnection = func(cs tls.ConnectionState) error { return f.verifyServer(cs, c.ServerName) }
	return c
}
