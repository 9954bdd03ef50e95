package web

import (
	"log/slog"
	"sync/atomic"

	"golang.org/x/time/rate"
)

// refusalLog limits how many log lines about refused callers appear. Each line says how many were left out before it.
type refusalLog struct {
	limiter    *rate.Limiter
	suppressed atomic.Int64
}

// refusalsPerSecond is the most lines about refusals that are logged in a second.
const refusalsPerSecond = 20

func newRefusalLog() *refusalLog {
	return &refusalLog{limiter: rate.NewLimiter(refusalsPerSecond, refusalsPerSecond)}
}

func (r *refusalLog) warn(log *slog.Logger, message string, attributes ...any) {
	if !r.limiter.Allow() {
		r.suppressed.Add(1)
		return
	}
	log.Warn(message, append(attributes, "suppressed", r.suppressed.Swap(0))...)
}
