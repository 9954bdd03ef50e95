package cli

import (
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
)

// Bytes is a size that people read: 1.5 GiB.
type Bytes = units.Bytes

// Plural returns a number with its noun: 1 error, 2 errors.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return strconv.Itoa(n) + " " + noun + "s"
}

// Ranges collects increasing numbers and formats them as ranges.
type Ranges struct {
	Count  int
	ranges [][2]int // the first and the last number of each range
}

// rangesShown limits how many ranges are printed.
const rangesShown = 50

func (r *Ranges) Add(n int) {
	r.Count++
	if last := len(r.ranges) - 1; last >= 0 && r.ranges[last][1] == n-1 {
		r.ranges[last][1] = n
		return
	}
	r.ranges = append(r.ranges, [2]int{n, n})
}

func (r *Ranges) String() string {
	var b strings.Builder
	for i, s := range r.ranges {
		switch {
		case i == rangesShown:
			return b.String() + ", ..."
		case i > 0:
			b.WriteString(", ")
		}

		b.WriteString(strconv.Itoa(s[0]))
		if s[1] > s[0] {
			b.WriteString("-" + strconv.Itoa(s[1]))
		}
	}

	return b.String()
}

// ParseTime reads the value of a flag for a point in time.
func ParseTime(flag, text string, direction units.Direction) (time.Time, error) {
	t, err := units.ParseTime(text, time.Now(), direction)
	if err != nil {
		return t, UsageError("%s %q: %w", flag, text, err)
	}
	return t, nil
}
