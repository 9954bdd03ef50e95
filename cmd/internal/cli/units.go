package cli

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/units"
)

// sizeUnits are the units that may follow a number of bytes.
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
	return 0, fmt.Errorf("%q is not a number of bytes; write 1048576, 512MiB or 10GB", s)
}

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
	Count     int
	stretches [][2]int // first and last
}

// stretchesShown limits how many ranges are printed.
const stretchesShown = 50

func (r *Ranges) Add(n int) {
	r.Count++
	if last := len(r.stretches) - 1; last >= 0 && r.stretches[last][1] == n-1 {
		r.stretches[last][1] = n
		return
	}
	r.stretches = append(r.stretches, [2]int{n, n})
}

func (r *Ranges) String() string {
	var b strings.Builder
	for i, s := range r.stretches {
		switch {
		case i == stretchesShown:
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
