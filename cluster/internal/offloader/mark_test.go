package offloader

import (
	"testing"

	"github.com/waxwing-mq/waxwing/internal/state"
)

// A sweep uses the newest mark that is older than archive.keep. Each mark that is forgotten earlier delays erasure.
func TestNoMarkIsForgottenWithinAKeepOfThreeYears(t *testing.T) {
	const keepDays, spareDays = 3*365 + 1, 3

	var marks []state.TierMark
	for day := range int64(keepDays + spareDays) {
		if forgotten := leastUseful(marks); forgotten != nil {
			t.Fatalf("on day %d, the mark of day %v is forgotten", day, forgotten)
		}
		marks = append(marks, state.TierMark{Index: uint64(day), TimeMs: day * markEveryMax.Milliseconds()})
	}
}
