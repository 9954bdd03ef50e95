package units

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// Direction says where a duration without a sign leads from now.
type Direction int

// The two directions.
const (
	Past   Direction = -1
	Future Direction = 1
)

const absoluteHelp = "a time such as 2027-03-31T18:00:00Z, a day in UTC such as 2027-03-31"

// Help describes what ParseTime reads.
func (d Direction) Help() string {
	if d == Past {
		return absoluteHelp + ", or how long ago, such as 2h"
	}
	return absoluteHelp + ", or how long from now, such as 2h"
}

// ErrNoZone is the error for a time of day without a zone, which would mean different things in different places.
var ErrNoZone = errors.New("the time zone is missing; add UTC, or an offset such as +01:00")

// ParseTime reads a point in time, as every flag for one does: "now", or what ParseTimestamp or ParseDistance reads.
func ParseTime(text string, now time.Time, direction Direction) (time.Time, error) {
	if text == "now" {
		return now, nil
	}
	if distance, err := ParseDistance(text, direction); err == nil {
		return now.Add(distance), nil
	}

	t, err := ParseTimestamp(text)
	if err != nil && !errors.Is(err, ErrNoZone) {
		return t, errors.New("give " + direction.Help())
	}
	return t, err
}

// zoneLayouts are the ways in which RFC 3339, ISO 8601, PostgreSQL, Git and the web UI write a zone.
var zoneLayouts = []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07", " UTC"}

var (
	// zoneName matches the name that Go prints after an offset.
	zoneName = regexp.MustCompile(`( [+-]\d{4}) [A-Z]{3,5}$`)

	// lostPlus matches an offset whose plus sign has become a space, as it does in the query of a URL.
	lostPlus = regexp.MustCompile(` (\d\d(:?\d\d)?)$`)
)

// webUILayout is how the tables of the web UI print a time, which is in UTC.
const webUILayout = "2006-01-02 15:04:05.000"

// ParseTimestamp reads a date and a time of day with a zone. A T or a space separates them, and the seconds may be
// missing. A date alone stands for its beginning in UTC.
func ParseTimestamp(text string) (time.Time, error) {
	// Each record of a bulk publish may have a time, and package time reads this layout much faster than others.
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, nil
	}

	text = strings.ToUpper(strings.TrimSpace(text))

	date, clock := text, "00:00Z"
	if i := strings.IndexAny(text, "T "); i >= 0 {
		date, clock = text[:i], text[i+1:]
	}
	if strings.Contains(clock, " ") {
		clock = zoneName.ReplaceAllString(clock, "$1")
		clock = lostPlus.ReplaceAllString(clock, "+$1")
	}
	iso := date + "T" + clock

	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} {
		for _, zone := range zoneLayouts {
			if t, err := time.Parse(layout+zone, iso); err == nil {
				return t, nil
			}
		}

		if t, err := time.Parse(layout, iso); err == nil && t.Format(webUILayout) == text {
			return t, nil
		} else if err == nil {
			return time.Time{}, ErrNoZone
		}
	}
	return time.Time{}, errors.New("give " + absoluteHelp)
}

// Timestamp is a time.Time as text in JSON. It reads what ParseTimestamp does.
type Timestamp time.Time

// MarshalText writes RFC 3339.
func (t Timestamp) MarshalText() ([]byte, error) { return time.Time(t).MarshalText() }

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Timestamp) UnmarshalText(text []byte) error {
	parsed, err := ParseTimestamp(string(text))
	if err != nil {
		return fmt.Errorf("time %.64q: %w", text, err)
	}
	*t = Timestamp(parsed)
	return nil
}

// ParseDistance reads a duration from now: -2h leads into the past, +2h into the future, and 2h in the given direction.
// The result is negative for the past.
func ParseDistance(text string, direction Direction) (time.Duration, error) {
	if rest, ok := strings.CutPrefix(text, "-"); ok {
		text, direction = rest, Past
	} else if rest, ok := strings.CutPrefix(text, "+"); ok {
		text, direction = rest, Future
	}

	distance, err := ParseDuration(text)
	return time.Duration(direction) * distance, err
}
