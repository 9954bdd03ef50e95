package units

import (
	"errors"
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

// Help describes what ParseTime reads.
func (d Direction) Help() string {
	const absolute = "a time such as 2027-03-31T18:00:00Z, a day in UTC such as 2027-03-31, or "
	if d == Past {
		return absolute + "how long ago, such as 2h"
	}
	return absolute + "how long from now, such as 2h"
}

// ParseTime reads a point in time, as every flag for one does:
//
//   - a time in RFC 3339, whose seconds may be missing; its zone is required, so that it means the same everywhere;
//   - a day, which stands for its beginning in UTC;
//   - a distance from now, as ParseDistance reads it.
func ParseTime(text string, now time.Time, direction Direction) (time.Time, error) {
	if distance, err := ParseDistance(text, direction); err == nil {
		return now.Add(distance), nil
	}

	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return time.Time{}, errors.New("give " + direction.Help())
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
