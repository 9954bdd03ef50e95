package identity

import (
	"crypto/x509"
	"slices"
	"time"
)

// RotateTickets does what Run does once a day.
func (s *Source) RotateTickets() { s.rotateTickets() }

// WarnExpiry does what Run does once a minute.
func (s *Source) WarnExpiry(now time.Time) { s.warnExpiry(now) }

// Identify finds the identity of a certificate.
func Identify(c *x509.Certificate, trustDomain string, rules []Rule) (ID, error) {
	return identify(c, trustDomain, rules)
}

// ParseKey reads a private key.
func ParseKey(text []byte) error { _, err := parseKey("key", text); return err }

// ParseCRLs reads revocation lists and says how many of the certificates that they name are of known issuers.
func ParseCRLs(text []byte, issuers []*x509.Certificate) (int, error) {
	lists, err := parseLists("crl", text)
	named := 0
	for _, l := range lists {
		if slices.ContainsFunc(issuers, l.signedBy) {
			named += len(l.serials)
		}
	}
	return named, err
}

// NewTicketCache returns a function that adds to the cache of a ticketCodec, and returns the bytes in it.
func NewTicketCache() func(certs, packed string) int {
	c := newTicketCodec(nil, nil)
	return func(certs, packed string) (held int) {
		c.remember(certs, packed)
		for packed, certs := range c.inflated {
			held += len(certs) + len(packed)
		}
		return max(held, len(c.deflated)*len(certs))
	}
}

// ForgetVerified takes the signal at which Run saves the signers of lists, and reports whether there was one.
func (s *Source) ForgetVerified() bool {
	select {
	case <-s.options.lists.verified:
		return true
	default:
		return false
	}
}
