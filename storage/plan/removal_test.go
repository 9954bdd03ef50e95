package plan_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/storage/plan"
)

// TestTombstonesWait: a node that has missed the merge that removed a value keeps the tombstone until it has caught up.
func TestTombstonesWait(t *testing.T) {
	id := func(n, generation uint64) plan.ID { return plan.ID{First: n, Last: n, Generation: generation} }
	r := plan.Replica{Sealed: []plan.ID{id(1, 0), id(2, 0)}, Layout: plan.Layout{Segments: []plan.ID{id(1, 1), id(2, 20)},
		Merges: []plan.Merge{{Output: id(2, 20), Inputs: []plan.ID{id(2, 0)}, Checkpoint: true, Tombstones: true}}}}
	if m := r.NextMerge(); m != nil {
		t.Errorf("tombstones are removed before their values: %+v", m)
	}
	if r.Sealed[0] = id(1, 1); r.NextMerge() == nil {
		t.Error("tombstones are not removed after their values")
	}
}
