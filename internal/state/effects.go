package state

import "github.com/waxwing-mq/waxwing/protocol/topic"

// Result is the answer to one command.
type Result struct {
	Status  Status
	Created bool // create: this command made the topic
	// publish: of the first record; with StatusConflict: the partition's next offset
	Offset            topic.Offset
	TimeMs            int64             // publish: append time, unix ms
	Incarnation       topic.Incarnation // of the topic that the command applied to
	PolicyVersion     uint64            // SetPolicy: after the command
	RevocationVersion uint64            // Revoke: after the command
	Resets            uint64            // of the group, after the command
	Count             uint64            // records that were replayed or purged; transactions that ended
	FailedBatch       uint32            // publish: the number of the batch that made it fail
	DueMs             int64             // Schedule: when the record is due, in log time
	Memo              uint64            // PlainPublish: of the first command with the key
	Text              string            // why not, when Status is not done
	Limit             string            // StatusLimit: which one, as docs/reference/limits.md names it
	Topic             *Topic            // create and alter: the topic as it is now; read-only
	Transaction       *Transaction      // as it is now; only on the leader, because AppendResult leaves it out
	Forgotten         *Transaction      // the id that made room for it; likewise
	Offsets           []topic.Offset    // positions in the command: of items that Settle left out, or of topics created
	Batches           []BatchResult     // publish: one for each batch
}

// BatchResult is the outcome of one batch of a Publish. Its fields are as in Result.
type BatchResult struct {
	Status Status
	Offset topic.Offset
	TimeMs int64
	Text   string
}

// Append is one stored batch for storage, which takes ownership of Raw.
type Append struct {
	Partition topic.PartitionID
	Base      topic.Offset
	Count     uint32
	Removed   uint32 // of these offsets, those without a record
	TimeMs    int64
	Raw       []byte // as batch.Append writes it
}

// Change says what the applied entries changed, so that watchers look only there.
type Change uint8

// Changes, as bits.
const (
	ChangedTopics Change = 1 << iota
	ChangedPolicy
	ChangedRevocations
	ChangedMembers
	ChangedTickets
	ChangedGroups // created, altered, reset or deleted; settlements do not count
)

// Effects collects the results of Apply. Results are in the order of the commands, Appends in the order of the log.
// Apply adds to it; the owner empties it with Reset.
type Effects struct {
	Results        []Result
	Appends        []Append
	Dropped        []topic.PartitionID // partitions that are gone: their records may be deleted
	Trimmed        []LowOffset         // partitions whose records the disks need only from there on
	SegmentRotated bool                // the active segment ends after this entry
	SegmentsMerged bool                // a merge has changed the layout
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
