package batch

import (
	"errors"
	"fmt"
	"strings"
)

// Limits are the limits that Scan checks.
type Limits struct {
	RecordBytes int // the most bytes of one encoded record
	Records     int // the most records in one blob
	Bytes       int // the most bytes of one blob, unpacked

	EventMs int64 // the latest allowed event time, in Unix milliseconds; 0 means no limit
}

// DefaultLimits are the limits of docs/internals/design.md.
func DefaultLimits() Limits { return Limits{RecordBytes: 8 << 20, Records: 65535, Bytes: 8 << 20} }

// Headers is how many headers a record may have: one for every 64 bytes of the largest record, and at least 1,024. A
// header can take as little as 2 bytes when encoded, but takes 40 when decoded. With this limit, a reader needs no more
// memory for the decoded headers than for the largest record.
func (l *Limits) Headers() int { return max(l.RecordBytes/64, 1024) }

// ErrEventAhead is the cause of the *FormatError for an event time beyond Limits.EventMs.
var ErrEventAhead = errors.New("it is further in the future than max_event_ahead (message.timestamp.after.max.ms) " +
	"of the topic allows; check the publisher's clock")

func (l *Limits) checkEventTime(ms int64) error {
	if l.EventMs != 0 && ms > l.EventMs {
		return &FormatError{fmt.Sprintf("event time %d", ms), ErrEventAhead}
	}
	return nil
}

// LimitError reports a record or blob that exceeds a limit.
type LimitError struct {
	What string
	Got  int
	Max  int
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("%s: %d, the limit is %d", e.What, e.Got, e.Max)
}

// FormatError reports bytes that are not a valid record, blob or batch.
type FormatError struct {
	What string
	Err  error
}

func (e *FormatError) Error() string { return e.What + ": " + e.Err.Error() }

func (e *FormatError) Unwrap() error { return e.Err }

// ReservedPrefix begins the names of headers that only the broker sets. Check and Scan refuse it in any case of
// letters.
const ReservedPrefix = "waxwing-"

func isReserved[T string | []byte](name T) bool {
	const n = len(ReservedPrefix)
	return len(name) >= n && name[n-1] == '-' && strings.EqualFold(string(name[:n]), ReservedPrefix)
}

func reservedError(name string) error {
	return &FormatError{fmt.Sprintf("header %.64q", name),
		fmt.Errorf("names that begin with %q are reserved; rename it", ReservedPrefix)}
}
