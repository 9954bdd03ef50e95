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

// parseLastDay reads a time in the future. A date stands for the last second of that day. "" is the zero time.
func parseLastDay(text string) (time.Time, error) {
	t, ok := parseTime(text, 24*time.Hour-time.Second, 1)
	if text != "" && (!ok || !t.After(time.Now())) {
		return t, cli.UsageError("--last-day %q: it must be in the future; give %s", text, lastDayHelp)
	}
	return t, nil
}

// parseTime reads a time, a date or a duration. To a date it adds timeOfDay. A duration counts from now: into the
// future if sign is 1, and into the past if it is -1.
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
