package plan_test

import (
	"slices"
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
	r.Sealed[0] = id(1, 1)
	if r.NextMerge() == nil {
		t.Error("tombstones are not removed after their values")
	}
}

// TestChooseAgainKeepsTombstones: a node that has missed the merge that removed a value is all that is left, as after a
// restore of its backup. The value stays then, so its tombstone must stay, too.
func TestChooseAgainKeepsTombstones(t *testing.T) {
	id := func(n, generation uint64) plan.ID { return plan.ID{First: n, Last: n, Generation: generation} }
	r := plan.Replica{Sealed: []plan.ID{id(1, 0), id(2, 0)}, Complete: true}
	r.Layout = plan.Layout{Segments: []plan.ID{id(1, 1), id(2, 20)}, Generation: 20,
		Merges: []plan.Merge{{Output: id(2, 20), Inputs: []plan.ID{id(2, 0)}, Checkpoint: true, Tombstones: true}}}
	for !slices.Equal(r.Sealed, r.Layout.Segments) {
		var err error
		if r.Layout, err = r.Layout.Merged(r.ChooseAgain(func(plan.ID) bool { return true })); err != nil {
			t.Fatal(err)
		}

		for m := r.NextMerge(); m != nil; m = r.NextMerge() {
			if m.Tombstones {
				t.Fatal("the tombstone is removed, but its value is not: the key is back")
			}
			r.Sealed[m.Output.First-1] = m.Output
		}
	}
}

// TestFetchKeepsTombstones: a node has missed the merge that removed a value, and the one that removed its tombstone.
// It does not take the second output without the first, neither before nor after it has given up on the first.
func TestFetchKeepsTombstones(t *testing.T) {
	id := func(n, generation uint64) plan.ID { return plan.ID{First: n, Last: n, Generation: generation} }
	r := plan.Replica{Sealed: []plan.ID{id(1, 0), id(2, 0)}, Complete: true}
	r.Layout = plan.Layout{Segments: []plan.ID{id(1, 1), id(2, 2)}, Generation: 20}
	if got := r.Repairs(r.Layout.Segments, false); len(got) != 1 || got[0][0] != id(1, 1) {
		t.Errorf("it fetches %v, although the first may fail", got)
	}
	if m := r.ChooseAgain(func(lacking plan.ID) bool { return lacking == id(1, 1) }); m == nil || m.Output.First != 2 {
		t.Errorf("%+v keeps the value, but not its tombstone", m)
	}
}
