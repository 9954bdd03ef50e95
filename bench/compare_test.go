package bench_test

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench"
)

// TestComparisonNamesEveryNote: a delay is only a note of one result, and explains all of its figures.
func TestComparisonNamesEveryNote(t *testing.T) {
	near := []*bench.Result{{}}
	far := []*bench.Result{{Conditions: bench.Conditions{Notes: []string{"an added round trip"}}}}
	for _, pair := range [][2][]*bench.Result{{near, far}, {far, near}} {
		var out strings.Builder
		if err := bench.WriteComparison(&out, pair[0], pair[1], nil); err != nil ||
			!strings.Contains(out.String(), "an added round trip") {
			t.Errorf("%v: %s", err, &out)
		}
	}
}
