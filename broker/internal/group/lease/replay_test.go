package lease

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestReplayWaitsForALeaseThatIsTransferred(t *testing.T) {
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) { return &groupstate.Cursor{}, 2, true }
	table := NewScanning(time.Minute, 0)
	table.SetPartitions([][]topic.PartitionID{{1}}, source)

	replay, running := Record{1, 0}, Record{1, 1}
	scanned := []Scanned{{Key: table.OrderKeyOf(1, "", []byte("k"))}}
	table.partitions[1].next = running.Offset
	table.partitions[1].unscannedReplays = []topic.Offset{replay.Offset}

	now := time.Unix(1000, 0)
	table.Register(now, Member{1}, running, 1, true)
	table.AddScanned(replay, scanned)
	table.Transfer(Member{1}, Member{2}, running, 1, true)
	table.AddScanned(running, scanned)

	taker := Taker{Name: Member{3}, Room: 2, MayRead: func(topic.PartitionID) bool { return true }}
	if got := table.Take(now, taker, source); len(got) > 0 {
		t.Errorf("got %+v while a record with its key is running", got)
	}

	table.Done(running, time.Time{})
	if got := table.Take(now, taker, source); len(got) != 1 || got[0].Record != replay {
		t.Errorf("got %+v, want the replay", got)
	}
}
