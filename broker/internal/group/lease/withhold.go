package lease

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// After an election, members may still work on records from an earlier leader. The table withholds all records that are
// that old, and begins with the newer ones. Later it goes back, and passes over the offsets that it has visited:
//
//	ack floor            termStart                visitedEnd
//	    |---- withheld ------|---- leased meanwhile ---|---- new ---->

// Withhold keeps Take from leasing the records of each partition below termStart, until EndWithholding. Members can
// still Register them. Call it before SetPartitions. Newer records overtake the withheld ones, so a group that keeps an
// order must not call Take meanwhile.
func (t *Table) Withhold(termStart func(topic.PartitionID) topic.Offset) { t.termStart = termStart }

// Withholds reports whether Withhold is in force.
func (t *Table) Withholds() bool { return t.termStart != nil }

// IsWithheld reports whether Withhold applies to a record.
func (t *Table) IsWithheld(r Record) bool {
	return t.Withholds() && r.Offset < t.termStart(r.Partition)
}

// newPartition returns the position in a partition that the table has not read yet.
func (t *Table) newPartition(id topic.PartitionID, cursor *groupstate.Cursor) *partition {
	p := &partition{id: id, rank: t.lowestRank(), next: cursor.AckFloor}
	if t.Withholds() {
		p.termStart = t.termStart(id)
		p.next = max(p.next, p.termStart)
		t.unclaimed = append(t.unclaimed, Record{Partition: id})
	}
	return p
}

// AwaitsClaims reports whether a member may have a withheld record that it has not registered. Earlier leaders have
// leased no record that is due after the given time.
func (t *Table) AwaitsClaims(until time.Time, src Source) bool {
	for len(t.unclaimed) > 0 {
		r := &t.unclaimed[0]
		cursor, _, ok := src(r.Partition)

		for ok {
			r.Offset = cursor.NextUnsettled(r.Offset)
			if !t.IsWithheld(*r) {
				break
			}

			attempt := cursor.Attempt(r.Offset)
			if t.heldAt(*r) == nil && !t.dueOf(&attempt).After(until) {
				return true
			}
			r.Offset++
		}

		t.unclaimed = t.unclaimed[1:]
	}
	return false
}

// EndWithholding lets Take lease the withheld records, before further new ones. No scan may be in progress.
func (t *Table) EndWithholding() {
	t.termStart = nil
	t.unclaimed = nil

	for _, p := range t.partitions {
		p.visitedEnd = p.next
		p.next = 0 // syncWithCursor moves it to the ack floor, and queues the replays on the way.
		p.unscannedReplays = nil
		t.dropScanned(p)
		t.Wake(p.id)
	}
}
