package renew

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// WatchInterval is the default time between two checks for a new CA.
	WatchInterval = time.Minute

	// RetryMax is the longest pause after a step of a Loop has failed.
	RetryMax = 30 * time.Second

	// pollInterval is the longest pause. One timer for the day of renewal would miss a file that somebody else has
	// replaced.
	pollInterval = time.Minute
	retryMin     = time.Second
	retryInvalid = 5 * time.Second // the longest pause of a holder that cannot work until it has renewed
)

// Loop keeps one certificate current, whether its holder renews it or exchanges an OIDC token for the next one.
//
// Replace and Check may run at the same time. Both are retried with a backoff from 1 s to RetryMax. Their errors are
// reported unless they repeat the previous one, or are ErrBusy.
type Loop struct {
	Due           func() (Due, error)
	Replace       func(context.Context) error // gets the next certificate when the present one is due
	ReplaceFailed func(error)

	Check       func(context.Context) error // follows the brokers' CA, and may replace the certificate early
	CheckFailed func(error)
	Interval    time.Duration   // the longest time between two checks
	Wake        <-chan struct{} // causes an early check; may be nil
}

// Exchanger is the identity.Provider of an OIDC token, with the steps for a Loop of the caller's own. It is safe for
// concurrent use.
type Exchanger interface {
	Due() (Due, error)

	// Replace exchanges the token, unless there is a certificate for it that is not due. After ErrClock, the new
	// certificate is in use.
	Replace(context.Context) error
	Check(context.Context) error

	// Credentials returns nil before the first certificate. A step may have changed them even if it has failed.
	Credentials() *identity.Credentials
}

// Run blocks until ctx ends.
func (l *Loop) Run(ctx context.Context) {
	stop := tick.Start(ctx, l.checkLoop)
	defer stop()

	l.replaceLoop(ctx)
}

// Run is a Loop without checks, for the certificate in certFile.
func Run(ctx context.Context, certFile string, renew func(context.Context) error, failed func(error)) {
	l := Loop{Due: func() (Due, error) { return FileDue(certFile) }, Replace: renew, ReplaceFailed: failed}
	l.replaceLoop(ctx)
}

func (l *Loop) replaceLoop(ctx context.Context) {
	backoff := tick.Backoff{Min: retryMin, Max: RetryMax}
	failures := reporter{failed: l.ReplaceFailed}
	for {
		began := time.Now()
		due, err := l.Due()
		if err == nil && due.In <= 0 {
			err = l.Replace(ctx)
		}
		failures.report(ctx, err)

		pause := due.In
		switch {
		case pause > 0:
			backoff.Reset()
		case errors.Is(err, ErrBusy):
			// The certificates in a folder are often due together, and must take turns.
			pause = rand.N(retryMin)
		case due.Invalid && !errors.Is(err, ErrClock):
			pause = min(backoff.Next(), retryInvalid)
		default:
			// Back off after a success, too: if the clock is wrong, the new certificate may be due at once.
			pause = backoff.Next()
		}

		if !tick.PauseUnlessStepped(ctx, min(pause, pollInterval), began) {
			return
		}
		if tick.Stepped(began, time.Now()) {
			backoff.Reset()
		}
	}
}

func (l *Loop) checkLoop(ctx context.Context) {
	backoff := tick.Backoff{Min: retryMin, Max: RetryMax}
	failures := reporter{failed: l.CheckFailed}
	for pause := l.Interval; ; {
		select {
		case <-time.After(pause - rand.N(pause/4+1)): // jitter keeps holders from asking all at once
		case <-l.Wake:
		case <-ctx.Done():
			return
		}

		err := l.Check(ctx)
		failures.report(ctx, err)

		if err == nil {
			backoff.Reset()
			pause = l.Interval
		} else {
			pause = min(backoff.Next(), l.Interval)
		}
	}
}

// reporter keeps an outage from being reported every few seconds.
type reporter struct {
	failed func(error)
	last   string
}

func (r *reporter) report(ctx context.Context, err error) {
	switch {
	case err == nil:
		r.last = ""
	case ctx.Err() == nil && err.Error() != r.last && !errors.Is(err, ErrBusy):
		r.last = err.Error()
		r.failed(err)
	}
}
