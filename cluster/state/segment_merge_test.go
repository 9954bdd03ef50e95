package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// sampleMerge merges the segments 1 and 2.
func sampleMerge(lows ...plan.Low) []byte {
	return state.Encode(&segmentstate.Merge{Output: plan.ID{First: 1, Last: 2, Generation: 1},
		Inputs: []plan.ID{{First: 1, Last: 1}, {First: 2, Last: 2}}, Lows: lows,
		Removals: plan.Removals{{Partition: 2, Base: 5, End: 9, Offsets: "\x01\x02"}}, Tombstones: true})
}

// TestMerge: a merge applies once, and only if it leaves out no readable record.
func TestMerge(t *testing.T) {
	m := state.New(apply.Limits{})
	run := func(want apply.Status, cmd []byte) {
		t.Helper()
		var e apply.Effects
		if err := m.Apply(m.View().Applied()+1, entryOf(cmd), &e); err != nil || e.Results[0].Status != want {
			t.Fatalf("%+v, %v; want %v", e.Results, err, want)
		}
	}

	run(apply.StatusOK, state.Encode(&state.CreateTopic{Name: "t", Spec: protocol.TopicSpec{Partitions: 1}}))
	for n := range uint64(4) {
		run(apply.StatusConflict, sampleMerge())
		run(apply.StatusOK, state.Encode(&state.RotateSegment{Segment: n + 1}))
	}

	before := m.View()
	run(apply.StatusConflict, sampleMerge(plan.Low{Partition: 1, Offset: 1}))
	run(apply.StatusOK, sampleMerge(plan.Low{Partition: 2, Offset: 1}))
	run(apply.StatusConflict, sampleMerge())
	if l := m.View().Layout(); len(l.Segments) != 3 || len(l.Merges) != 1 || before.Layout().Segments[0].Last != 1 {
		t.Errorf("layout %+v, before %+v", l, before.Layout())
	}
}
