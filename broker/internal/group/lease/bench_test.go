package lease_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// BenchmarkTable takes a record, settles it and reports it as applied, while seven other members hold 1,000 each. One
// round leases 100 records. An operation is one record.
func BenchmarkTable(b *testing.B) {
	const others, window, turn = 7, 1000, 100
	table := lease.New(time.Hour, 0)
	cursor := new(groupstate.Cursor)
	part := topic.PartitionID(1)
	now := time.Now()
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) { return cursor, 1 << 40, true }
	may := func(topic.PartitionID) bool { return true }
	table.SetPartitions([][]topic.PartitionID{{part}}, source)
	for m := range others {
		table.Take(now, lease.Taker{Name: lease.Member{byte(m + 1)}, Room: window, MayRead: may}, source)
	}

	me, done := lease.Member{100}, 0
	b.ReportAllocs()
	for b.Loop() {
		done++
		if done%turn != 1 {
			continue
		}

		table.Expire(now)
		for _, g := range table.Take(now, lease.Taker{Name: me, Room: turn, MayRead: may}, source) {
			for i := range g.Count {
				r := lease.Record{Partition: part, Offset: g.Offset + topic.Offset(i)}
				if table.Settle(now, me, r, g.Attempt, cursor) != lease.Accepted {
					b.Fatal("not accepted")
				}
				table.Done(r, time.Time{})
			}
		}

		table.Due(now)
	}
}
