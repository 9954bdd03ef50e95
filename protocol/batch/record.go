package batch

import (
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Record is what a client publishes. Nil and empty differ in key, body and header values: copy them with bytes.Clone,
// which keeps the difference.
type Record struct {
	Key       []byte        // nil means no key
	Headers   Headers       // in the order sent
	Body      []byte        // nil makes the record a tombstone
	TTL       time.Duration // in whole milliseconds; with 0, the record lives as long as the topic keeps it
	EventTime time.Time     // in whole milliseconds; the zero time means none
}

const (
	recordFields = 4                                        // length of a record's array
	timedFields  = 5                                        // the same with an event time
	ttlMsMax     = math.MaxInt64 / uint64(time.Millisecond) // the longest time.Duration
)

// EventTime converts unix ms to a Record.EventTime. The result is never zero, and its UnixMilli is ms.
func EventTime(ms int64) time.Time {
	t := time.UnixMilli(ms)
	if t.IsZero() { // the first millisecond of the year 1
		return t.Add(time.Nanosecond)
	}
	return t
}

// AppendRecord appends the encoding of r. It checks no limits (see Check), and header names must be valid UTF-8.
func AppendRecord(dst []byte, r *Record) []byte {
	if r.EventTime.IsZero() {
		return appendFields(codec.AppendArray(dst, recordFields), r)
	}
	dst = appendFields(codec.AppendArray(dst, timedFields), r)
	return codec.AppendInt(dst, r.EventTime.UnixMilli())
}

// appendFields appends the fields that every record has.
func appendFields(dst []byte, r *Record) []byte {
	dst = appendBinOrNil(dst, r.Key)
	if len(r.Headers) == 0 {
		dst = codec.AppendNil(dst)
	} else {
		dst = codec.AppendArray(dst, 2*len(r.Headers))
		for i := range r.Headers {
			dst = codec.AppendStr(dst, r.Headers[i].Name)
			dst = appendBinOrNil(dst, r.Headers[i].Value)
		}
	}

	dst = appendBinOrNil(dst, r.Body)
	if ms := ttlMs(r.TTL); ms > 0 {
		return codec.AppendUint(dst, ms)
	}
	return codec.AppendNil(dst)
}

func appendBinOrNil(dst, b []byte) []byte {
	if b == nil {
		return codec.AppendNil(dst)
	}
	return codec.AppendBin(dst, b)
}

// ttlMs rounds up, so that a short time to live does not become 0, which means none.
func ttlMs(d time.Duration) uint64 {
	if d <= 0 {
		return 0
	}
	ms := uint64(d / time.Millisecond)
	if d%time.Millisecond > 0 {
		ms++
	}
	return min(ms, ttlMsMax)
}

// MaxRecordLen returns an upper bound of the encoded length of r, without encoding it.
func MaxRecordLen(r *Record) int {
	// The largest msgpack heads of the array, key, headers and body, then the time to live and the event time. Each header
	// adds two heads of 5 bytes.
	const heads = 1 + 5 + 5 + 5 + 9 + 9
	n := heads + len(r.Key) + len(r.Body)
	for i := range r.Headers {
		n += 10 + len(r.Headers[i].Name) + len(r.Headers[i].Value)
	}
	return n
}

// Check returns the first violation of lim as a *LimitError, or a *FormatError for a header name or a time.
// Clients call it before they queue a record.
func Check(r *Record, lim *Limits) error {
	if len(r.Headers) > lim.Headers() {
		return &LimitError{"headers", len(r.Headers), lim.Headers()}
	}

	for _, h := range r.Headers {
		if !utf8.ValidString(h.Name) {
			return &FormatError{fmt.Sprintf("header %.64q", h.Name), codec.ErrUTF8}
		}
		if isReserved(h.Name) {
			return reservedError(h.Name)
		}
	}

	if n := MaxRecordLen(r); n > lim.RecordBytes { // the bound can be a few bytes too high: compute the exact length
		if n = len(AppendRecord(nil, r)); n > lim.RecordBytes {
			return &LimitError{"record bytes", n, lim.RecordBytes}
		}
	}
	return lim.checkEventTime(r.EventTime.UnixMilli())
}
