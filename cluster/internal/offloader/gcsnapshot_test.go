package offloader

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
)

// A sweep uses the newest GC snapshot that is older than archive.keep. Forgetting one earlier delays erasure.
func TestNoGCSnapshotIsForgottenWithinAKeepOfThreeYears(t *testing.T) {
	const keepDays, spareDays = 3*365 + 1, 3

	var snapshots []tierstate.GCSnapshot
	for day := range int64(keepDays + spareDays) {
		if forgotten := leastUseful(snapshots); forgotten != nil {
			t.Fatalf("on day %d, the snapshot of day %v is forgotten", day, forgotten)
		}
		snapshots = append(snapshots, tierstate.GCSnapshot{Index: uint64(day),
			TimeMs: day * gcSnapshotEveryMax.Milliseconds()})
	}
}
