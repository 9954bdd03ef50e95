package apply

import (
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Change says what the applied entries changed, so that watchers look only there.
type Change uint8

// Changes, as bits.
const (
	ChangedTopics Change = 1 << iota
	ChangedPolicy
	ChangedRevocations
	ChangedMembers
	ChangedTickets
	ChangedGroups // A group was created, altered, reset or deleted. Settlements do not count.
)

// Effects collects the results of Apply. Results are in the order of the commands, Appends in the order of the log.
// Apply adds to it; the owner empties it with Reset.
type Effects struct {
	Results        []Result
	Appends        []topicstate.Append
	Dropped        []topic.PartitionID    // partitions that are gone: their records may be deleted
	Trimmed        []topicstate.LowOffset // for each of these partitions, the disks may drop the records below Low
	SegmentRotated bool                   // the active segment ends after this entry
	SegmentsMerged bool                   // a merge has changed the layout
	Change         Change
}

// Reset empties e and keeps its memory.
func (e *Effects) Reset() {
	clear(e.Results)
	clear(e.Appends)
	e.Results = e.Results[:0]
	e.Appends = e.Appends[:0]
	e.Dropped = e.Dropped[:0]
	e.Change = 0
	e.Trimmed = e.Trimmed[:0]
	e.SegmentRotated = false
	e.SegmentsMerged = false
}
