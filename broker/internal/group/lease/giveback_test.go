package lease_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// giveBackTest is a table with one member, whose node gives back the first records of the partition urgent.
type giveBackTest struct {
	table   *lease.Table
	now     time.Time
	member  lease.Taker
	ends    map[topic.PartitionID]topic.Offset
	cursor  groupstate.Cursor // of the partition urgent
	intact  topic.Offset      // the first offset that is given back
	hidden  topic.Offset      // the offset after the last one that is given back
	reached topic.Offset      // the offset after the highest one that was given back
	stopped bool              // the table has told that a partition is at its limit

	spareBytes int // the memory that the table may use
}

func newGiveBackTest(hidden topic.Offset, room int) *giveBackTest {
	g := &giveBackTest{
		table:  lease.New(ackWait, 0),
		now:    time.Unix(1000, 0),
		member: lease.Taker{Name: lease.Member{1}, Room: room, MayRead: anywhere},
		ends:   map[topic.PartitionID]topic.Offset{urgent: hidden},
		hidden: hidden,

		spareBytes: 1 << 30,
	}
	g.table.SetPartitions([][]topic.PartitionID{{urgent}, {bulk}}, g.source)
	return g
}

func (g *giveBackTest) source(id topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
	if id == urgent {
		return &g.cursor, g.ends[id], true
	}
	return &groupstate.Cursor{}, g.ends[id], true
}

func (g *giveBackTest) publish(id topic.PartitionID) {
	g.ends[id]++
	g.table.Wake(id)
}

// run lets the member take records once in each round trip. It reports whether the member got one that it may keep.
func (g *giveBackTest) run(limit, roundTrip time.Duration) bool {
	for end := g.now.Add(limit); g.now.Before(end); {
		g.table.SpareBytes = g.spareBytes - g.table.RecordBytes()
		ranges := g.table.Take(g.now, g.member, g.source)
		g.stopped = g.stopped || g.table.StoppedAtGivenBack(g.now)
		g.now = g.now.Add(roundTrip)

		for _, leased := range ranges {
			for i := range topic.Offset(leased.Count) {
				r := lease.Record{Partition: leased.Partition, Offset: leased.Offset + i}
				if r.Partition != urgent || r.Offset < g.intact || r.Offset >= g.hidden {
					return true
				}

				g.reached = max(g.reached, r.Offset+1)
				g.table.GiveBack(g.now, g.member.Name, r, leased.Attempt, time.Second)
			}
		}
	}
	return false
}

// A member's node gives back dead letters that the member may not read. One round through them can take longer than
// their delay, so that some are always due.
func TestRecordsThatAreGivenBackStarveNoOthers(t *testing.T) {
	for name, c := range map[string]struct {
		ranks bool
		to    topic.PartitionID
	}{
		"in their partition":   {to: urgent},
		"in another partition": {to: bulk},
		"in a lower rank":      {to: bulk, ranks: true},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGiveBackTest(2_000, 1)
			if c.ranks {
				rankUrgentFirst(g.table, g.source)
			}

			g.run(10*time.Second, time.Millisecond)
			g.publish(c.to)
			if !g.run(10*time.Second, time.Millisecond) {
				t.Error("the member did not get the only record that it may read")
			}
			if g.stopped {
				t.Error("the table tells of a limit that was not reached")
			}
		})
	}
}

// While a bucket is down, every record of a long backlog is given back.
func TestRecordsThatAreGivenBackNeedLimitedMemory(t *testing.T) {
	const backlog, room, roundTrip = 1_000_000, 1_000, 50 * time.Millisecond
	for name, c := range map[string]struct {
		spareBytes int // before the first record
		limit      topic.Offset
	}{
		"with memory to spare": {limit: 50_000, spareBytes: 1 << 30},
		"with little memory":   {limit: 16_384, spareBytes: 4 << 20}, // Half of it remains for other groups.
		"with low memory":      {limit: 16},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGiveBackTest(backlog, room)
			g.table.LowMemory = c.spareBytes == 0
			g.spareBytes = c.spareBytes
			rankUrgentFirst(g.table, g.source)

			g.run(6*time.Second, roundTrip)
			if g.reached < c.limit || g.reached > c.limit+room {
				t.Errorf("%d records were given back, want about %d", g.reached, c.limit)
			}
			if got := g.table.RecordBytes(); got < 64*int(g.reached) {
				t.Errorf("%d records that were given back are charged with only %d bytes", g.reached, got)
			}
			if !g.stopped {
				t.Error("the table does not tell that the partition has stopped")
			}

			g.publish(bulk)
			if !g.run(2*time.Second, roundTrip) {
				t.Error("the other partition has stopped as well")
			}

			// Retention deletes the records, and so the partition goes on.
			g.cursor.AckFloor = backlog
			g.publish(urgent)
			if !g.run(2*time.Second, roundTrip) {
				t.Error("the partition stays stopped after its records were deleted")
			}
		})
	}
}

// After an election, new records overtake the withheld ones. They can reach the limit before those have had their turn.
func TestRecordsThatAreGivenBackStopNoOlderOnes(t *testing.T) {
	g := newGiveBackTest(100, 1)
	g.intact = 1
	g.table = lease.New(ackWait, 0)
	g.table.LowMemory = true
	g.table.Withhold(func(topic.PartitionID) topic.Offset { return g.intact })
	g.table.SetPartitions([][]topic.PartitionID{{urgent}}, g.source)

	if g.run(5*time.Second, time.Millisecond) || !g.stopped {
		t.Fatal("the new records have not reached the limit")
	}

	g.table.EndWithholding()
	if !g.run(5*time.Second, time.Millisecond) {
		t.Error("the member did not get the withheld record")
	}
}
