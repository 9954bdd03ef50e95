package retention

import (
	"context"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// TestCompactionPlansAgainAfterAnotherMerge commits another merge between compaction's plan and its command. If that
// were an error, a round of erasure would begin again, and under load might never end.
func TestCompactionPlansAgainAfterAnotherMerge(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	log, err := storage.Open(storage.Options{Dir: t.TempDir(), SegmentBytes: storage.SegmentBytesMin,
		GuardBytes: storage.GuardMin(storage.SegmentBytesMin)})
	must(err)
	defer log.Close()
	defer tick.Start(t.Context(), func(ctx context.Context) { _ = log.Run(ctx) })()
	machine := state.New(apply.Limits{})
	run := func(cmd []byte) apply.Result {
		var e apply.Effects
		must(machine.Apply(machine.View().Applied()+1, state.AppendCommand(state.AppendEntryHeader(nil, 1), cmd), &e))
		log.SetLayout(machine.View().Layout())
		return e.Results[0]
	}
	for _, segment := range []uint64{1, 2} {
		run(state.Encode(&state.RotateSegment{Segment: segment}))
		must(log.Rotate(storage.Rotation{Number: segment, Point: storage.LogPosition{Index: segment, Term: 1},
			Checkpoint: slices.Values([][]byte{{1}}), Version: machine.View().ClusterVersion()}))
	}
	must(log.WaitSealed(t.Context(), 2))

	node, proposals := new(raftnode.Node), 0
	node.Leader().Set(leader.Info{Self: true, Ready: true})
	g := &Cleaning{View: machine.View, Merger: &Merger{Log: log, Node: node, View: machine.View,
		Propose: func(_ context.Context, cmd []byte) (apply.Result, uint64, error) {
			proposals++
			if proposals == 1 {
				run(state.Encode(&segmentstate.Merge{Inputs: machine.View().Layout().Segments[1:], Checkpoint: true,
					Output: plan.ID{First: 2, Last: 2, Generation: 1}}))
			}
			return run(cmd), 0, nil
		}}}
	if err := g.merge(t.Context(), 1, nil, false); err != nil || proposals != 2 {
		t.Errorf("got %v after %d proposals, want success after 2", err, proposals)
	}
}
