package cli

import (
	"fmt"
	"io"
	"os"

	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Origin says where a value comes from.
type Origin struct {
	Text string // "default", "environment X", "flag --x", or the file
	Line int    // the line in the file, or 0
}

func (o Origin) String() string {
	if o.Line > 0 {
		return fmt.Sprintf("%s:%d", o.Text, o.Line)
	}
	return o.Text
}

// ValueError is an invalid value, with the place it comes from.
type ValueError struct {
	At   Origin // zero if the problem does not belong to a single value
	Text string
}

func (e *ValueError) Error() string {
	if e.At == (Origin{}) {
		return e.Text
	}
	return e.At.String() + ": " + e.Text
}

// ProblemsMax is how many problems of its input a command reports.
const ProblemsMax = 50

// CountProblems is Plural for a list of problems that ends at ProblemsMax.
func CountProblems(n int, noun string) string {
	if n >= ProblemsMax {
		return "at least " + Plural(ProblemsMax, noun)
	}
	return Plural(n, noun)
}

// ReadBounded reads a file, and fails if it is larger than limit.
func ReadBounded(file string, limit int64) ([]byte, error) {
	f, err := safefile.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(text)) > limit {
		err = fmt.Errorf("%s: more than %d bytes; the file is too large", file, limit)
	}
	return text, err
}

// SameFile reports whether two names lead to one file that exists.
func SameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
