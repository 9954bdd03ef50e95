package state

import "github.com/waxwing-mq/waxwing/protocol/topic"

// Result is the answer to one command. A comment that begins with a kind of command says which commands set the field.
type Result struct {
	Status  Status
	Created bool // create: this command created the topic or group

	// Offset is the offset of the first record of a publish. With StatusConflict, it is the partition's next offset.
	Offset topic.Offset

	TimeMs            int64             // publish: append time, unix ms
	Incarnation       topic.Incarnation // the incarnation of the topic that the command applied to
	PolicyVersion     uint64            // SetPolicy: the version after the command
	RevocationVersion uint64            // Revoke: the version after the command
	Resets            uint64            // Group.Resets after the command
	Count             uint64            // how many records were replayed or purged, transactions ended, or tiers changed
	FailedBatch       uint32            // publish: the index of the batch that made it fail
	DueMs             int64             // Schedule: when the record is due, in log time
	Memo              uint64            // PlainPublish: the Memo of the first command with this idempotency key
	Text              string            // why the command was refused
	Limit             string            // with StatusLimit, the name of the limit in docs/internals/limits.md
	Topic             *Topic            // create and alter: the topic as it is now; read-only
	Transaction       *Transaction      // the transaction after the command; AppendResult leaves it out
	Forgotten         *Transaction      // the idle id that was evicted for a new one; AppendResult leaves it out
	Offsets           []topic.Offset    // indexes into the command: the items left out, or the topics created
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
	Removed   uint32 // how many of the Count offsets have no record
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
	ChangedGroups // A group was created, altered, reset or deleted. Settlements do not count.
)

// Effects collects the results of Apply. Results are in the order of the commands, Appends in the order of the log.
// Apply adds to it; the owner empties it with Reset.
type Effects struct {
	Results        []Result
	Appends        []Append
	Dropped        []topic.PartitionID // partitions that are gone: their records may be deleted
	Trimmed        []LowOffset         // for each of these partitions, the disks may drop the records below Low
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
