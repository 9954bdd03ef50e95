package loglimit

import (
	"sync"
	"time"
)

// Limiter limits how many log lines one identity can cause: one line per reason and period, and a maximum for all
// its reasons together. Other lines are counted.
type Limiter struct {
	mu   sync.Mutex
	seen map[logKey]*logCount // Guarded by mu.
}

type logKey struct{ who, why string }

type logCount struct {
	since   time.Time // the start of the current period
	lines   int       // lines written in this period
	skipped int       // lines suppressed since the last written one
}

const (
	logPeriod   = time.Second
	logKeysMax  = 4096 // With more keys than this, all counts are reset.
	logLinesMax = 20   // The lines that one identity may cause in a period, whatever the reasons.
)

// Allow reports whether a line may be written, and how many were suppressed before it.
func (l *Limiter) Allow(who, why string) (skipped int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.seen == nil || len(l.seen) > logKeysMax {
		l.seen = map[logKey]*logCount{}
	}

	// Check the total first, and make no entry for the reason if it is exceeded: a client can produce any number of
	// different reasons.
	now := time.Now()
	all := l.entry(logKey{who: who}, now)
	if all.lines >= logLinesMax {
		all.skipped++
		return 0, false
	}

	one := l.entry(logKey{who, why}, now)
	if one.lines > 0 {
		one.skipped++
		return 0, false
	}

	one.lines++
	all.lines++
	skipped = one.skipped + all.skipped
	one.skipped, all.skipped = 0, 0
	return skipped, true
}

// entry finds or begins the count of a period.
func (l *Limiter) entry(k logKey, now time.Time) *logCount {
	e := l.seen[k]
	if e == nil {
		e = &logCount{since: now}
		l.seen[k] = e
	}
	if now.Sub(e.since) >= logPeriod {
		e.since, e.lines = now, 0
	}
	return e
}
