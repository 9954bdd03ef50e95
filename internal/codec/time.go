package codec

import (
	"math"
	"time"
)

// durationMsMax is the longest time.Duration in milliseconds: 292 years.
const durationMsMax = math.MaxInt64 / int64(time.Millisecond)

// TimeOf converts Unix milliseconds. 0 is the zero time.
func TimeOf(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// DurationOf converts milliseconds. Too large a value becomes the longest duration.
func DurationOf(ms uint64) time.Duration {
	if ms >= uint64(durationMsMax) {
		return math.MaxInt64
	}
	return time.Duration(ms) * time.Millisecond
}

// Time visits a time as Unix milliseconds. 0 is the zero time.
func (f *Fields) Time(v *time.Time) {
	var ms int64
	if !v.IsZero() {
		ms = v.UnixMilli()
	}
	f.Int(&ms)
	if f.reading {
		*v = TimeOf(ms)
	}
}

// Duration visits a duration as unsigned milliseconds. The longest duration is written as the largest number, and other
// numbers beyond it are refused, so that a value has one encoding.
func (f *Fields) Duration(v *time.Duration) {
	ms := uint64(v.Milliseconds())
	if ms >= uint64(durationMsMax) {
		ms = math.MaxUint64
	}
	Uint(f, &ms)
	if f.reading {
		f.Require(ms < uint64(durationMsMax) || ms == math.MaxUint64, ErrRange)
		*v = DurationOf(ms)
	}
}
