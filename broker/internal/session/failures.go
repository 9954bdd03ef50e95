package session

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	failuresBurst   = 10          // An identity may use this many seconds of Limits.FailuresPerSecond at once.
	failurePauseMax = time.Second // Pauses are short, so that pings and heartbeats still arrive in time.
)

// CountFailure counts a request error. If it is the client's fault, it counts against the identity's rate.
func (c *Caller) CountFailure(fail *apierror.Error) {
	c.Node.Metrics.Failed(fail)
	if isChargeable(fail) {
		c.chargeFailure()
	}
}

// isChargeable reports whether an error is the client's fault. It leaves out denials, which Denied has already charged.
func isChargeable(fail *apierror.Error) bool {
	code := fail.Code()
	return code != protocol.CodeDenied && !code.Retryable() && fail.Outcome() != protocol.OutcomeUnknown
}

// chargeFailure delays the next request of this connection if the identity fails too often. Its other connections go
// on, so somebody with a stolen certificate cannot slow down the rightful owner.
func (c *Caller) chargeFailure() {
	failures := c.Account.failures
	now := time.Now()

	// Negative tokens are debt. Stop adding to it at the longest pause, so that the identity recovers quickly.
	pause := failurePauseMax
	if -failures.TokensAt(now) < float64(failures.Limit())*failurePauseMax.Seconds() {
		pause = failures.ReserveN(now, 1).DelayFrom(now)
	}
	if pause > 0 {
		c.Node.Metrics.Limits.WithLabelValues("failures_per_second").Inc()
		c.Input.notBefore.Store(new(now.Add(pause)))
	}
}

// AwaitTurn waits out the delay that chargeFailure has set, or until ctx ends. Any goroutine may call it.
func (in *Input) AwaitTurn(ctx context.Context) {
	if at := in.notBefore.Load(); at != nil {
		tick.Pause(ctx, time.Until(*at))
		in.notBefore.CompareAndSwap(at, nil)
	}
}
