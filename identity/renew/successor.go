package renew

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// ErrClock means that the holder has kept a working certificate, because its clock and the issuer's disagree.
var ErrClock = errors.New("the present certificate stays in use; set the wrong clock (docs/runbooks/clocks.md)")

// ValidAt reports whether a time lies in the period of a certificate.
func ValidAt(c *x509.Certificate, at time.Time) bool {
	return !at.Before(c.NotBefore) && !at.After(c.NotAfter)
}

// IsUrgent reports whether a certificate has not begun at a time, or is in the last sixth of its lifetime. A holder
// whose clock is right renews long before that.
func IsUrgent(c *x509.Certificate, at time.Time) bool {
	return at.Before(c.NotBefore) || at.After(c.NotAfter.Add(-identity.Lifetime(c)/6))
}

// checkSuccessor returns ErrClock if the certificate in f should not be replaced by chainPEM.
//
// A new certificate that is due at once shows that a clock is wrong, but not which one. So the holder keeps the old one
// for as long as the issuer's clock allows. If it kept it for ever, its own wrong clock would lock it out.
func (f Files) checkSuccessor(chainPEM []byte) error {
	present, err := identity.ReadCertificates(f.Cert)
	if err != nil {
		return err
	}
	issued, err := identity.ParseCertificates("the new certificate", chainPEM)
	if err != nil {
		return err
	}

	old, next := present[0], issued[0]
	now := time.Now()

	// Certificates count whole seconds. This is the latest moment at which the issuer can have signed.
	signed := next.NotAfter.Add(time.Second - identity.Lifetime(next))

	worse := ValidAt(old, now) && !ValidAt(next, now) && next.NotAfter.Before(old.NotAfter)
	canWait := !IsUrgent(old, signed) && bytes.Equal(old.RawIssuer, next.RawIssuer) // an old CA may be retired soon
	if worse || IsDue(next) && canWait {
		return fmt.Errorf("the clocks of the broker and of this machine differ by %v: %w",
			now.Sub(signed).Abs().Round(time.Minute), ErrClock)
	}
	return nil
}
