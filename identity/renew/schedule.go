package renew

import (
	"context"
	"crypto/x509"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// checkInterval is the longest pause. One timer for the day of renewal would miss a file that somebody else has
	// replaced.
	checkInterval = time.Minute
	retryMin      = time.Second
	retryMax      = 30 * time.Second
	retryInvalid  = 5 * time.Second // the longest pause of a holder that cannot work until it has renewed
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

// IfDue calls renew if the certificate in certFile is due for renewal. Otherwise it returns the time until it is due.
func IfDue(ctx context.Context, certFile string, renew func(context.Context) error) (left time.Duration, err error) {
	chain, err := identity.ReadCertificates(certFile)
	if err != nil {
		return 0, err
	}
	if left := untilDue(chain[0]); left > 0 {
		return left, nil
	}
	return 0, renew(ctx)
}

// Run calls renew whenever the certificate in certFile is due, until ctx ends. After an error it retries with a
// back-off from 1 s to 30 s, or within 1 s if another process has locked the folder or the clock was set. failed gets
// each error that differs from the one before.
func Run(ctx context.Context, certFile string, renew func(context.Context) error, failed func(error)) {
	backoff := tick.Backoff{Min: retryMin, Max: retryMax}
	reported := ""
	for {
		began := time.Now()
		left, err := IfDue(ctx, certFile, renew)
		if err != nil && ctx.Err() == nil && err.Error() != reported && !errors.Is(err, ErrBusy) {
			reported = err.Error()
			failed(err)
		}

		if left > 0 {
			backoff.Reset()
			reported = ""
		} else if errors.Is(err, ErrBusy) {
			// The certificates in a folder are often due together, and must take turns.
			left = rand.N(retryMin)
		} else {
			// Back off after a success, too: if the clock is wrong, the new certificate may be due at once.
			left = backoff.Next()
			if !errors.Is(err, ErrClock) && isInvalid(certFile) {
				left = min(left, retryInvalid)
			}
		}

		if !tick.PauseUnlessStepped(ctx, min(left, checkInterval), began) {
			return
		}
		if tick.Stepped(began, time.Now()) {
			backoff.Reset()
		}
	}
}

func isInvalid(certFile string) bool {
	chain, err := identity.ReadCertificates(certFile)
	return err == nil && !ValidAt(chain[0], time.Now())
}
