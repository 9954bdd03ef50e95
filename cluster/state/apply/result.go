package apply

import (
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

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
	Topic             *topicstate.Topic // create and alter: the topic as it is now; read-only
	Detail            any               // transactions: see txnstate.OutcomeOf; AppendResult leaves it out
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
