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
	// checkInterval is the longest pause. One timer for the day of renewal would not count the time for which a machine
	// is suspended, and would miss a file that somebody else has replaced.
	checkInterval = time.Minute
	retryMin      = time.Second
	retryMax      = 30 * time.Second
)

// DueAt returns when two thirds of a certificate's lifetime have passed.
func DueAt(c *x509.Certificate) time.Time { return c.NotAfter.Add(-identity.Lifetime(c) / 3) }

// IfDue calls renew if the certificate in certFile is due for renewal. Otherwise it returns the time until it is due.
func IfDue(ctx context.Context, certFile string, renew func(context.Context) error) (left time.Duration, err error) {
	chain, err := identity.ReadCertificates(certFile)
	if err != nil {
		return 0, err
	}
	if left := time.Until(DueAt(chain[0])); left > 0 {
		return left, nil
	}
	return 0, renew(ctx)
}

// Run calls renew whenever the certificate in certFile is due, until ctx ends. After an error it retries with a
// back-off from 1 s to 30 s, or within 1 s if another process has locked the folder. failed gets each error that
// differs from the one before.
func Run(ctx context.Context, certFile string, renew func(context.Context) error, failed func(error)) {
	backoff := tick.Backoff{Min: retryMin, Max: retryMax}
	reported := ""
	for {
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
		}

		if !tick.Pause(ctx, min(left, checkInterval)) {
			return
		}
	}
}
