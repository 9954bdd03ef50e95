package tick

import (
	"context"
	"time"
)

// StepInterval is how often programs look for a step of the wall clock. A smaller step does not count.
const StepInterval = time.Second

// Stepped reports whether the wall clock was set, or the machine has slept, between two results of time.Now. Timers
// notice neither.
func Stepped(from, to time.Time) bool {
	wall := to.Round(0).Sub(from.Round(0))
	return (wall - to.Sub(from)).Abs() > StepInterval
}

// PauseUnlessStepped is Pause, but ends early if the wall clock was stepped after since, a result of time.Now.
func PauseUnlessStepped(ctx context.Context, d time.Duration, since time.Time) bool {
	for end := time.Now().Add(d); Pause(ctx, min(time.Until(end), StepInterval)); {
		now := time.Now()
		if !now.Before(end) || Stepped(since, now) {
			return true
		}
	}
	return false
}
