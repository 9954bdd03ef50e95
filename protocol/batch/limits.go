package batch

import (
	"fmt"
	"strings"
)

// Limits are the limits that Scan checks.
type Limits struct {
	RecordBytes int // one encoded record
	KeyBytes    int
	HeaderBytes int // names and values of one record
	HeaderCount int // of one record
	Records     int // of one blob
	Bytes       int // of one blob
}

// DefaultLimits are the limits of docs/design.md section 4.
func DefaultLimits() Limits {
	return Limits{
		RecordBytes: 1 << 20,
		KeyBytes:    32 << 10,
		HeaderBytes: 1 << 20,
		HeaderCount: 1024,
		Records:     65535,
		Bytes:       1 << 20,
	}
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
