package cert

import (
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
)

const sinceHelp = "a time (RFC 3339), a day in UTC such as 2027-03-31, or how long ago, such as 2h"

// parseSince reads a time in the past. "" is the zero time.
func parseSince(text string) (time.Time, error) {
	t, ok := parseTime(text, 0, -1)
	if text != "" && (!ok || t.After(time.Now()) || t.UnixMilli() <= 0) {
		return t, cli.UsageError("--since %q: it must be in the past; give %s", text, sinceHelp)
	}
	return t, nil
}

const lastDayHelp = "a day in UTC such as 2027-03-31, a time (RFC 3339), or a duration such as 90d"

// parseLastDay reads a time in the future. A day is included. "" is the zero time.
func parseLastDay(text string) (time.Time, error) {
	t, ok := parseTime(text, 24*time.Hour-time.Second, 1)
	if text != "" && (!ok || !t.After(time.Now())) {
		return t, cli.UsageError("--last-day %q: it must be in the future; give %s", text, lastDayHelp)
	}
	return t, nil
}

// parseTime reads a time; or a day, to which it adds timeOfDay; or a duration from now, in the direction of sign.
func parseTime(text string, timeOfDay, sign time.Duration) (t time.Time, ok bool) {
	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t.Add(timeOfDay), true
	}
	if d, err := units.ParseDuration(text); err == nil && text != "" {
		return time.Now().Add(sign * d), true
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	return t, err == nil
}
