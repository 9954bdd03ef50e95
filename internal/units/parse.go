package units

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// ParseDuration reads a duration that is not negative: 500ms, 90m, 7d, or 1d12h. A day has 24 hours.
func ParseDuration(s string) (time.Duration, error) {
	var days uint64
	var err error
	rest := s
	if before, after, ok := strings.Cut(s, "d"); ok {
		days, err = strconv.ParseUint(before, 10, 16) // 16 bits, so that days*day cannot overflow
		rest = cmp.Or(after, "0")
	}

	d, restErr := time.ParseDuration(rest)
	if err != nil || restErr != nil || d < 0 || d > math.MaxInt64-time.Duration(days)*day {
		return 0, fmt.Errorf("%.64q is not a duration; write 90m, 168h or 7d", s)
	}
	return time.Duration(days)*day + d, nil
}

// Duration is a time.Duration as text in JSON and in flags. It reads what ParseDuration does.
type Duration time.Duration

// String writes the duration as people do: 365d, 1d12h, 1h30m or 1.5s.
func (d Duration) String() string {
	rest, text := time.Duration(d), ""

	// ParseDuration could not read a larger number of days.
	if days := rest / day; days > 0 && days <= math.MaxUint16 {
		text = fmt.Sprintf("%dd", days)
		rest %= day
		if rest == 0 {
			return text
		}
	}

	// time.Duration writes 1h0m0s, so drop the units that are zero.
	text += rest.String()
	if rest != 0 && rest%time.Minute == 0 {
		text = strings.TrimSuffix(text, "0s")
	}
	return strings.Replace(text, "h0m", "h", 1)
}

// Set implements flag.Value.
func (d *Duration) Set(text string) error {
	parsed, err := ParseDuration(text)
	*d = Duration(parsed)
	return err
}

// Type names the value of a flag in help texts.
func (Duration) Type() string { return "duration" }

// MarshalText writes no days, so that programs can read it with time.ParseDuration.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(text []byte) error { return d.Set(string(text)) }

// Size is a number of bytes in a flag. It reads what ParseSize does.
type Size int

func (s Size) String() string { return strconv.Itoa(int(s)) }

// Set implements flag.Value.
func (s *Size) Set(text string) error {
	n, err := ParseSize(text)
	*s = Size(min(n, math.MaxInt))
	return err
}

// Type names the value of a flag in help texts.
func (Size) Type() string { return "size" }

// sizeUnits are the units that may follow a number of bytes. The first match counts, so "B" and "" come last.
var sizeUnits = []struct {
	suffix string
	factor uint64
}{
	{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40},
	{"kB", 1e3}, {"MB", 1e6}, {"GB", 1e9}, {"TB", 1e12}, {"B", 1}, {"", 1},
}

// ParseSize reads a number of bytes like 1048576, 512MiB or 10GB.
func ParseSize(s string) (uint64, error) {
	for _, u := range sizeUnits {
		digits, ok := strings.CutSuffix(s, u.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(strings.TrimSpace(digits), 10, 64)
		if err != nil || n > math.MaxInt64/u.factor {
			break
		}
		return n * u.factor, nil
	}
	return 0, fmt.Errorf("%.64q is not a number of bytes; write 1048576, 512MiB or 10GB", s)
}
