package identity

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity/renewalchain"
)

// The ALPN protocols in which a node takes a certificate request on its client port.
const (
	ALPNEnroll = "waxwing-enroll/1" // without a client certificate; the request has a token
	ALPNRenew  = "waxwing-renew/1"  // with the certificate to renew
)

// RenewalGrace is how long an expired certificate can still be renewed. Nothing else accepts it.
const RenewalGrace = 30 * 24 * time.Hour

// Backdate is how far package ca sets the start of a certificate into the past, so that machines whose clocks are
// behind accept it.
const Backdate = 5 * time.Minute

// IsFromWaxwing reports whether a certificate has the kind of serial number that Waxwing's CA issues.
func IsFromWaxwing(c *x509.Certificate) bool {
	return renewalchain.IsWaxwingSerial(SerialText(c.SerialNumber))
}

// Lifetime returns for how long a certificate was issued, without Backdate.
func Lifetime(c *x509.Certificate) time.Duration {
	if IsFromWaxwing(c) {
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

	// An enrolling client knows only the hash of a root, so the node sends the root itself. While the root is being
	// replaced it sends both, because a token may name either.
	for _, root := range s.roots {
		c.Certificates[0].Certificate = append(slices.Clip(c.Certificates[0].Certificate), root.Raw)
	}
	return c
}

// root returns the trusted root of the node's own certificate, or nil if the certificate has expired. Among several it
// picks the one that expires last. Other roots in tls.ca may be meant only for verifying clients, so clients must not
// learn to trust them.
func (s *snapshot) root() (root *x509.Certificate) {
	// The callback only visits the valid chains. After an error there are none, and root stays nil.
	_, _ = verifyChain(s.brokers, s.files.chain, s.trust, peerUsages, func(chain *validChain) error {
		for _, c := range s.roots {
			if SPKIHash(c) == chain.certs[len(chain.certs)-1].spki && (root == nil || c.NotAfter.After(root.NotAfter)) {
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

// Renewable returns the identity of a certificate that may be renewed. It applies the rules of the client port to a
// client's chain, and those of the peer port to a node's, except that the leaf may have expired within RenewalGrace,
// or begin in the future. presented must not be empty.
func (s *Source) Renewable(presented []*x509.Certificate) (ID, error) {
	snap := s.current.Load()
	id, identityErr := identify(presented[0], s.options.TrustDomain, s.options.Rules)
	port := ClientPort
	usages := clientUsages
	if id.Role == RoleBroker {
		port, usages = PeerPort, peerUsages
	} else {
		presented = snap.files.complete(presented)
	}

	refuse := func(chain *validChain) error { return snap.refuseChain(id, chain) }
	err := snap.trust.verifyRenewable(presented, usages, refuse)
	if err != nil {
		return ID{}, withIdentity(err, id)
	}
	if identityErr != nil {
		return ID{}, identityErr
	}
	return id, snap.checkIdentity(port, id)
}

// verifyRenewable is like verifyChain, but verifies a recently expired leaf as of its last valid moment. It also
// accepts a leaf that has not begun, which a wrong clock has signed.
func (t *trust) verifyRenewable(presented []*x509.Certificate, usages []x509.ExtKeyUsage,
	refuse func(*validChain) error) error {
	end := presented[0].NotAfter
	if time.Since(end) > RenewalGrace {
		return &RefusedError{Reason: ReasonExpired, Detail: fmt.Sprintf("it expired at %s, and can only be renewed for "+
			"%d days after that; get a new one with 'waxwing cert enroll' or 'waxwing cert issue'",
			end.UTC().Format(time.RFC3339), RenewalGrace/(24*time.Hour))}
	}

	now := time.Now()
	chains, err := t.verify(begunBy(now, presented), usages, earlier(now, end))
	if err == nil {
		_, err = chains.latestExpiry(refuse)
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
