package recordjson

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const timeLayout = "2006-01-02T15:04:05.000Z"

// FormatTime formats an append time, given in unix ms.
func FormatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(timeLayout) }

// FormatEventTime returns a string, or unix ms if RFC 3339 cannot express the year.
func FormatEventTime(t time.Time) any {
	if t = t.UTC(); t.Year() < 0 || t.Year() > 9999 {
		return t.UnixMilli()
	}
	return t.Format(timeLayout)
}

// ParseEventTime reads unix ms, or what units.ParseTimestamp does.
func ParseEventTime(text string) (time.Time, error) {
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
		return batch.EventTime(ms), nil
	}
	t, err := units.ParseTimestamp(text)
	if errors.Is(err, units.ErrNoZone) {
		return t, fmt.Errorf("event time %.64q: %w", text, err)
	}
	if err != nil {
		return t, fmt.Errorf("event time %.64q: give a time such as 2026-12-24T18:00:00Z, or Unix milliseconds", text)
	}
	return batch.EventTime(t.UnixMilli()), nil
}

// ParseTTL reads a time to live. 0 means none.
func ParseTTL(text string) (time.Duration, error) {
	ttl, err := units.ParseDuration(text)
	if err != nil || ttl != 0 && ttl < time.Millisecond {
		return 0, fmt.Errorf("time to live %.64q: give a duration such as 30s, at least 1ms", text)
	}
	return ttl, nil
}
