package renew

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// ErrClock means that the holder has kept a working certificate, because its clock and the issuer's disagree.
var ErrClock = errors.New(
	"the present certificate stays in use; correct the clock that is wrong (docs/runbooks/clocks.md)")

// ValidAt reports whether a time lies in the period of a certificate.
func ValidAt(c *x509.Certificate, at time.Time) bool {
	return !at.Before(c.NotBefore) && !at.After(c.NotAfter)
}

// IsUrgent reports whether a certificate has not begun at a time, or is in the last sixth of its lifetime. A holder
// whose clock is right renews long before that.
func IsUrgent(c *x509.Certificate, at time.Time) bool {
	return at.Before(c.NotBefore) || at.After(c.NotAfter.Add(-identity.Lifetime(c)/6))
}

// checkSuccessor returns an error if the holder's certificate should not be replaced by that of an answer.
//
// The answer may come from the thief of a node's key. The old key is deleted afterwards, so a certificate that nobody
// accepts would lock the holder out.
func (h *Holder) checkSuccessor(answer *protocol.CertIssued) error {
	present, err := identity.ReadCertificates(h.Files.Cert)
	if err != nil {
		return err
	}
	issued, err := identity.ParseCertificates("the new certificate", answer.Chain)
	if err != nil {
		return err
	}

	// Roots that cannot be read verify nothing. storeRoots reports why.
	held, _ := h.roots()
	offered, _ := identity.ParseCertificates("", answer.Roots)
	if err := identity.CheckSuccessor(present[0], issued, held, offered); err != nil {
		return fmt.Errorf("the new certificate would not work, so the present one stays in use: %w; ask an admin to "+
			"check issuer.file and tls.ca of the nodes", err)
	}

	return checkClocks(present[0], issued[0])
}

// roots returns the roots that the holder trusts.
func (h *Holder) roots() ([]*x509.Certificate, error) {
	if len(h.CAPEM) > 0 {
		return identity.ParseCertificates("CAPEM", h.CAPEM)
	}
	return identity.ReadCertificates(h.CAFile)
}

// checkClocks returns ErrClock if old should not be replaced by next.
//
// A new certificate that is due at once shows that a clock is wrong, but not which one. So the holder keeps the old one
// for as long as the issuer's clock allows. If it kept it for ever, its own wrong clock would lock it out.
func checkClocks(old, next *x509.Certificate) error {
	now := time.Now()

	// An old certificate that has expired counts, too, because it can still be renewed for a while.
	worse := !now.Before(old.NotBefore) && !ValidAt(next, now) && next.NotAfter.Before(old.NotAfter)
	canWait := !IsUrgent(old, signedAt(next)) && bytes.Equal(old.RawIssuer, next.RawIssuer) // an old CA may be retired
	if worse || IsDue(next) && canWait {
		return clockError(next)
	}
	return nil
}

// CheckClock returns ErrClock if a certificate that was issued a moment ago is due by this machine's clock.
func CheckClock(issued *x509.Certificate) error {
	if IsDue(issued) {
		return clockError(issued)
	}
	return nil
}

func clockError(issued *x509.Certificate) error {
	return fmt.Errorf("the clocks of the broker and of this machine differ by %v: %w",
		time.Since(signedAt(issued)).Abs().Round(time.Minute), ErrClock)
}

// signedAt returns the latest moment at which the issuer can have signed. Certificates count whole seconds.
func signedAt(c *x509.Certificate) time.Time {
	return c.NotAfter.Add(time.Second - identity.Lifetime(c))
}
