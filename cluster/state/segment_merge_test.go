package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// sampleMerge merges the segments 1 and 2.
func sampleMerge(lows ...plan.Low) []byte {
	return state.Encode(&state.Merge{Output: plan.ID{First: 1, Last: 2, Generation: 1},
		Inputs: []plan.ID{{First: 1, Last: 1}, {First: 2, Last: 2}}, Lows: lows,
		Removals: plan.Removals{{Partition: 2, Base: 5, End: 9, Offsets: "\x01\x02"}}, Tombstones: true})
}

// TestMerge: a merge applies once, and only if it leaves out no readable record.
func TestMerge(t *testing.T) {
	m := state.New(state.Limits{})
	apply := func(want state.Status, cmd []byte) {
		t.Helper()
		var e state.Effects
		if err := m.Apply(m.View().Applied()+1, entryOf(cmd), &e); err != nil || e.Results[0].Status != want {
			t.Fatalf("%+v, %v; want %v", e.Results, err, want)
		}
	}

	apply(state.StatusOK, state.Encode(&state.CreateTopic{Name: "t", Spec: state.Spec{Partitions: 1}}))
	for n := range uint64(4) {
		apply(state.StatusConflict, sampleMerge())
		apply(state.StatusOK, state.Encode(&state.RotateSegment{Segment: n + 1}))
	}

	before := m.View()
	apply(state.StatusConflict, sampleMerge(plan.Low{Partition: 1, Offset: 1}))
	apply(state.StatusOK, sampleMerge(plan.Low{Partition: 2, Offset: 1}))
	apply(state.StatusConflict, sampleMerge())
	if l := m.View().Layout(); len(l.Segments) != 3 || len(l.Merges) != 1 || before.Layout().Segments[0].Last != 1 {
		t.Errorf("layout %+v, before %+v", l, before.Layout())
	}
}
