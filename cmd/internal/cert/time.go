package cert

import (
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// parseSince reads a time in the past. "" is the zero time.
func parseSince(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	// This flag has always read +2h as two hours ago.
	t, err := cli.ParseTime("--since", strings.TrimPrefix(text, "+"), units.Past)
	if err == nil && (t.After(time.Now()) || t.UnixMilli() <= 0) {
		return t, cli.UsageError("--since %q: it must be in the past, and after 1970", text)
	}
	return t, err
}

// parseLastDay reads a time in the future. A date stands for the last second of that day. "" is the zero time.
func parseLastDay(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	t, err := cli.ParseTime("--last-day", text, units.Future)
	if err != nil {
		return t, err
	}

	if text == t.Format(time.DateOnly) {
		t = t.Add(24*time.Hour - time.Second)
	}
	if !t.After(time.Now()) {
		return t, cli.UsageError("--last-day %q: it must be in the future", text)
	}
	return t, nil
}
