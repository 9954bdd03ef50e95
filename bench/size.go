package bench

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/units"
)

// payloadBytesMax is the largest payload whose record fits the default limits of a broker.
const payloadBytesMax = 1<<20 - 4096

// SizeDist is the distribution of payload sizes. The zero value is a fixed size.
type SizeDist struct {
	kind     string // "", "uniform", "exp"
	min, top int
}

// ParseSizeDist parses fixed, uniform:MIN-MAX or exp (exponential with the given mean, at most eight times the mean).
func ParseSizeDist(text string) (SizeDist, error) {
	kind, rest, _ := strings.Cut(text, ":")
	switch {
	case text == "" || text == "fixed":
		return SizeDist{}, nil
	case text == "exp":
		return SizeDist{kind: "exp"}, nil
	case kind == "uniform":
		low, high, _ := strings.Cut(rest, "-")
		var a, b units.Size
		parsed := a.Set(low) == nil && b.Set(high) == nil
		if parsed && stampBytes <= a && a <= b && b <= payloadBytesMax {
			return SizeDist{"uniform", int(a), int(b)}, nil
		}
	}

	return SizeDist{}, fmt.Errorf("size distribution %q: use fixed, exp or uniform:MIN-MAX with %d <= MIN <= MAX <= %d",
		text, stampBytes, payloadBytesMax)
}

// String returns the text that ParseSizeDist parses.
func (d SizeDist) String() string {
	switch d.kind {
	case "":
		return "fixed"
	case "uniform":
		return fmt.Sprintf("uniform:%d-%d", d.min, d.top)
	}
	return d.kind
}

// max returns the largest size that draw returns.
func (d SizeDist) max(size int) int {
	switch d.kind {
	case "uniform":
		return d.top
	case "exp":
		return min(8*size, payloadBytesMax)
	}
	return size
}

func (d SizeDist) draw(r *rand.Rand, size int) int {
	switch d.kind {
	case "uniform":
		return d.min + r.IntN(d.top-d.min+1)
	case "exp":
		return min(max(stampBytes, int(r.ExpFloat64()*float64(size))), d.max(size))
	}
	return size
}
