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

	// Ages are tried before offsets, so that a negative number is never taken for an offset.
	if back, ok := strings.CutPrefix(s, "-"); ok {
		d, err := units.ParseDuration(back)
		return protocol.StartAgo, d.Milliseconds(), err
	}
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		return protocol.StartOffset, n, nil
	}

	at, err := time.Parse(time.RFC3339Nano, s)
	if err != nil {
		return 0, 0, errors.New("use latest, earliest, an offset, -1h, tail:N or a time like 2026-11-24T10:00:00Z")
	}
	return protocol.StartTime, at.UnixMilli(), nil
}
