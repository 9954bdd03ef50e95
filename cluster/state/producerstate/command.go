package producerstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Publish appends batches of one producer, in order. Before it is proposed, a broker has validated the records with
// batch.Scan and has checked the policy for every topic.
//
// Result.Batches has the outcome of each batch. A command that is atomic or has one batch succeeds or fails as a whole.
// On success, the Result's own fields describe the first batch. On failure, they describe the batch FailedBatch.
type Publish struct {
	Producer      [16]byte
	Principal     string
	SPKI          [32]byte
	PolicyVersion uint64
	Atomic        bool // Append all batches or none. They must be for different partitions.
	Batches       []PublishBatch
}

// PublishBatch is one batch for one partition.
type PublishBatch struct {
	Partition   topic.PartitionID
	Incarnation topic.Incarnation // the expected incarnation of the topic; 0 accepts any
	Epoch       uint64
	Sequence    uint64 // the first record's sequence; each producer and epoch starts at 0 in each partition
	Acked       uint64 // the producer will not repeat records below this sequence
	Expects     bool   // append only if the first record gets the offset Expect
	Expect      topic.Offset
	Info        batch.Info
	Records     []byte
}

// PlainPublish appends all its batches or none, for a client without a producer id, such as an HTTPS client. It checks
// neither sequences nor expected offsets. Several batches may be for one partition.
//
// The Result has Batches, TimeMs and Memo. For a repeat they are those of the first command.
type PlainPublish struct {
	Key     [16]byte // an idempotency key of the principal; zero if repeats need not be detected
	Digest  [16]byte // a hash of the client's request; a repeat must have the same
	Memo    uint64   // an opaque value that is kept with the key, and returned to a repeat
	Publish Publish

	// UntracedDigest is a hash of the request without its trace headers; a repeat may match it instead. Zero means that
	// it equals Digest. Any other value needs cluster version 2.
	UntracedDigest [16]byte
}

// Produce appends one batch of a Kafka producer, whose sequences wrap at 2^31. The batch may be stored in several
// parts, which are the Batches of Publish. The first part carries partition, epoch and sequence. If the producer id is
// zero, the producer is not idempotent, and no sequence is checked.
//
// The Result has Offset and TimeMs. StatusConflict means that the sequences of an open transaction are forgotten; it
// can then only be aborted. After StatusLimit, the batch may be repeated later.
type Produce struct {
	// Oldest says that no earlier batch of this producer for this partition can still arrive. Only then may a forgotten
	// producer continue at any sequence.
	Oldest bool

	// Transaction is nil outside transactions. Otherwise Publish must have the transaction's KafkaProducer, epoch and
	// principal.
	Transaction *txnstate.TransactionRef
	Adds        bool // The command adds the partition to the transaction if necessary (KIP-890).
	Publish     Publish
}

// Whole returns the first part of a Produce, with the count of all parts. The client sent one batch and would repeat it
// as one, so the producer's window must see the parts as one. The window is the record of a producer's last batches in
// a partition, by which repeats and gaps are recognised.
func (c *Publish) Whole() PublishBatch {
	whole := c.Batches[0]
	for _, b := range c.Batches[1:] {
		whole.Info.Count += b.Info.Count
	}
	return whole
}
