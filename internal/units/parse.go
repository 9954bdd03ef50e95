package units

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/xhit/go-str2duration/v2"
)

const day = 24 * time.Hour

// ParseDuration reads a duration that is not negative: 500ms, 90m, 1d12h or 2w. A day has 24 hours.
func ParseDuration(s string) (time.Duration, error) {
	d, err := str2duration.ParseDuration(strings.TrimSpace(s))
	if err != nil || d < 0 {
		return 0, fmt.Errorf("%.64q is not a duration; write 90m, 168h or 7d", s)
	}
	return d, nil
}

// Duration is a time.Duration as text in JSON and in flags. It reads what ParseDuration does.
type Duration time.Duration

// String writes the duration as people do: 365d, 1d12h, 1h30m or 1.5s.
func (d Duration) String() string {
	rest, text := time.Duration(d), ""

	if days := rest / day; days > 0 {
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

// sizeTextMax bounds the work of reading a number of any length.
const sizeTextMax = 64

// ParseSize reads a number of bytes like 1048576, 1.5GiB, 512Mi or 10gb. Units with an i are powers of 1,024, and the
// others powers of 1,000.
func ParseSize(s string) (uint64, error) {
	text := strings.ToLower(strings.TrimSpace(s))
	invalid := fmt.Errorf("%.64q is not a number of bytes; write 1048576, 1.5GiB or 10GB", s)

	// A comma, or a point without a unit, can be a decimal mark as well as a separator of thousands.
	isAmbiguous := strings.Contains(text, ",") || strings.Contains(text, ".") && !strings.ContainsAny(text, "kmgtpe")
	if isAmbiguous || len(text) > sizeTextMax {
		return 0, invalid
	}

	n, err := humanize.ParseBigBytes(text)
	if err != nil || !n.IsInt64() {
		return 0, invalid
	}

	// Zero often means no limit, so a fraction must not round to it.
	if n.Sign() == 0 && strings.ContainsAny(text, "123456789") {
		return 0, invalid
	}
	return n.Uint64(), nil
}
