package identity

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// IsUntimely reports whether a certificate was refused because it has expired or has not begun. The cause may be a
// wrong clock.
func IsUntimely(err error) bool {
	refused, ok := errors.AsType[*RefusedError](err)
	return ok && refused.Reason == ReasonExpired
}

// CheckPeriod returns an error if one of the node's own certificates, or a CA above it, is not valid now. With
// orRenewable, it is enough that the node's certificate can be renewed.
func (s *Source) CheckPeriod(orRenewable bool) error {
	snap := s.current.Load()
	if server := snap.files.server; server != nil {
		if err := checkPeriod(server.Leaf); err != nil {
			return fmt.Errorf("%s: %w", s.options.ServerCertFile, err)
		}
	}

	_, err := verifyChain(snap.brokers, snap.files.chain, snap.trust, peerUsages, nil)
	if err != nil && orRenewable {
		err = snap.trust.verifyRenewable(snap.files.chain, peerUsages, nil)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.options.provided.name(s.options.CertFile), err)
	}
	return nil
}

func checkPeriod(leaf *x509.Certificate) error {
	if now := time.Now(); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		return fmt.Errorf("it is valid from %s to %s, and not now", leaf.NotBefore.UTC().Format(time.RFC3339),
			leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	return nil
}

// verifyInPeriod is like verifyChain, but ignores the clock. It verifies a chain as of its leaf's first or last moment.
func (t *trust) verifyInPeriod(presented []*x509.Certificate, usages []x509.ExtKeyUsage,
	refuse func(*validChain) error) error {
	chains, err := t.verify(presented, usages, presented[0].NotBefore)
	if err != nil { // the CA may have begun after the leaf
		chains, err = t.verify(presented, usages, presented[0].NotAfter)
	}
	if err != nil {
		return err
	}

	_, err = chains.latestExpiry(refuse)
	return err
}

// begunBy returns a chain whose leaf begins no later than now. Its signature still verifies, because that covers the
// raw bytes. Verifying as of a later time instead would also accept CAs that are not valid yet.
func begunBy(now time.Time, presented []*x509.Certificate) []*x509.Certificate {
	leaf := *presented[0]
	leaf.NotBefore = earlier(leaf.NotBefore, now)
	return slices.Concat([]*x509.Certificate{&leaf}, presented[1:])
}
