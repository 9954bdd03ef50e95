package renew

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// DueAt returns when two thirds of a certificate's lifetime have passed.
func DueAt(c *x509.Certificate) time.Time { return c.NotAfter.Add(-identity.Lifetime(c) / 3) }

// IsDue reports whether a certificate should be renewed now. One that has not begun was signed by a wrong clock, unless
// this machine's is wrong.
func IsDue(c *x509.Certificate) bool { return untilDue(c) <= 0 }

func untilDue(c *x509.Certificate) time.Duration {
	if time.Now().Before(c.NotBefore) {
		return 0
	}
	return time.Until(DueAt(c))
}

// Due says when a certificate needs a successor. The zero value means now.
type Due struct {
	In      time.Duration // zero or negative if the certificate is due
	Invalid bool          // its holder cannot work until it has the successor
}

// FileDue returns when the certificate in a file is due, by this machine's clock.
func FileDue(certFile string) (Due, error) {
	chain, err := identity.ReadCertificates(certFile)
	if err != nil {
		return Due{}, err
	}
	return Due{In: untilDue(chain[0]), Invalid: !ValidAt(chain[0], time.Now())}, nil
}

// DueByAge returns when a certificate is due that was issued at received, a result of time.Now. It counts elapsed time,
// so it is right even if this machine's clock is wrong.
func DueByAge(c *x509.Certificate, received time.Time) Due {
	// The monotonic clock stops while the machine sleeps, and the wall clock may be set back.
	age := max(time.Since(received), time.Since(received.Round(0)))
	lifetime := identity.Lifetime(c)
	return Due{In: lifetime - lifetime/3 - age, Invalid: age > lifetime}
}

// IfDue calls renew if the certificate in certFile is due for renewal. Otherwise it returns the time until it is due.
func IfDue(ctx context.Context, certFile string, renew func(context.Context) error) (left time.Duration, err error) {
	due, err := FileDue(certFile)
	if err != nil || due.In > 0 {
		return due.In, err
	}
	return 0, renew(ctx)
}
