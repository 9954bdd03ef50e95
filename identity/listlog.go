package identity

import (
	"log/slog"
	"time"
)

// listLogLinesMax is how many warnings about revocation lists are logged in an hour.
const listLogLinesMax = 30

// listLog limits the warnings that a source of revocation lists can cause. Whoever controls a URL can give each answer
// other lists and other faults, so leaving out repetitions is not enough.
//
// Source.loading guards it.
type listLog struct {
	logger *slog.Logger
	since  time.Time // when the current hour began
	lines  int       // how many warnings were logged in it
}

// warn logs a warning unless the limit is reached, and reports whether it did.
func (l *listLog) warn(message string, args ...any) bool {
	if time.Since(l.since) >= time.Hour {
		l.since = time.Now()
		l.lines = 0
	}

	if l.lines == listLogLinesMax {
		return false
	}

	l.lines++
	l.logger.Warn(message, args...)

	if l.lines == listLogLinesMax {
		l.logger.Warn("warnings about revocation lists pause for up to an hour; waxwing cluster status shows the problems")
	}
	return true
}
