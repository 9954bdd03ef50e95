package position

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Parse reads latest, earliest, tail:N, an age such as -1h, an offset or a time. The meaning of the number depends on
// the kind: a count of records, an age in milliseconds, an offset, or a time in Unix milliseconds.
func Parse(s string) (protocol.StartKind, int64, error) {
	switch s {
	case "latest":
		return protocol.StartLatest, 0, nil
	case "earliest":
		return protocol.StartEarliest, 0, nil
	}

	if tail, ok := strings.CutPrefix(s, "tail:"); ok {
		n, err := strconv.ParseInt(tail, 10, 64)
		if err != nil || n < 1 {
			return 0, 0, errors.New("tail:N needs a number of records")
		}
		return protocol.StartTail, n, nil
	}

	// A negative number is never an offset.
	if n, err := strconv.ParseInt(s, 10, 64); err == nil && s[0] != '-' {
		return protocol.StartOffset, n, nil
	}

	// An age stays one, so that the broker counts it by the clock that has stamped the records.
	if d, err := units.ParseDistance(s, units.Past); err == nil && d <= 0 {
		return protocol.StartAgo, -d.Milliseconds(), nil
	}

	at, err := units.ParseTime(s, time.Now(), units.Past)
	if errors.Is(err, units.ErrNoZone) {
		return 0, 0, err
	}
	if err != nil {
		return 0, 0, errors.New("use latest, earliest, an offset, tail:N, " + units.Past.Help())
	}
	return protocol.StartTime, at.UnixMilli(), nil
}
