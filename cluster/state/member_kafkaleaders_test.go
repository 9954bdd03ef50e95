package state_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// electing is a cluster that tries to change its leader ten times a second.
type electing struct {
	*state.Machine
	t   *testing.T
	now time.Time
}

func (c *electing) do(cmd []byte) {
	c.t.Helper()
	entry := state.AppendCommand(c.View().AppendEntryHeader(nil, c.now.UnixMilli()), cmd)
	if err := c.Apply(c.View().Applied()+1, entry, new(apply.Effects)); err != nil {
		c.t.Fatal(err)
	}
}

func (c *electing) run(d time.Duration) {
	for i := range int(d / (100 * time.Millisecond)) {
		c.now = c.now.Add(100 * time.Millisecond)
		c.do(state.Encode(&memberstate.SetKafkaLeaders{Leader: fmt.Sprint("n", i)}))
	}
}

func recoveredAt(t *testing.T, now time.Time, least timeline.Epoch) *electing {
	c := &electing{Machine: state.New(apply.Limits{}), t: t, now: now}
	c.do(state.Encode(&state.Init{ClusterID: "old", Version: format.Latest}))
	c.do(state.Encode(&state.Recover{From: "old", Cluster: "new", Epoch: c.View().NextEpoch(now, least)}))
	c.now = c.now.Add(2 * time.Second) // the nodes start
	return c
}

func TestNextEpochExceedsTheFastestLeaderChanges(t *testing.T) {
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, least := range []timeline.Epoch{0, 1_900_000_000} {
		c := recoveredAt(t, start, least)
		backup := c.View()
		c.run(time.Minute)
		lost := c.View().KafkaLeaderEpoch()
		if rises := lost - backup.Epoch(); rises != 60 {
			t.Errorf("the leader epoch rose by %d in a minute", rises)
		}

		first := backup.NextEpoch(c.now, 0)
		again := c.View().NextEpoch(c.now.Add(time.Minute), 0)
		if first <= lost || again < first+60 {
			t.Errorf("the lost tail has epoch %d, a restore %d, and one of a newer backup a minute later %d", lost, first, again)
		}
	}
}

func TestUnfenceExceedsTheLeaderEpochsOfTheSuccessor(t *testing.T) {
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, least := range []timeline.Epoch{0, 1_900_000_000} {
		successor := recoveredAt(t, start, least)
		successor.run(time.Minute)

		old := &electing{Machine: state.New(apply.Limits{}), t: t, now: successor.now}
		old.do(state.Encode(&state.Init{ClusterID: "old", Version: format.Latest}))
		old.do(state.Encode(&state.AddFence{
			Old: "old", New: "new", Epoch: uint32(successor.View().Epoch())}))
		old.do(state.Encode(&state.Unfence{}))
		if got, seen := old.View().Epoch(), successor.View().KafkaLeaderEpoch(); got <= seen {
			t.Errorf("got epoch %d, but clients return from epoch %d", got, seen)
		}
	}
}
