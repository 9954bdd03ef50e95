package protocol

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindPublish   Kind = 16 // response: KindPublished
	KindPublished Kind = 17

	KindTopicResolve   Kind = 184 // response: KindTopicsResolved
	KindTopicsResolved Kind = 185
)

var publishKinds = []kindInfo{
	kindOf[Publish]("PUBLISH"),
	kindOf[Published]("PUBLISHED"),
	kindOf[TopicResolve]("TOPIC_RESOLVE"),
	kindOf[TopicsResolved]("TOPICS_RESOLVED"),
}

// Limits of publishing.
const (
	FramePartitionsMax = 1024 // batches of a Publish, parts of a Deliver, and names of a TopicResolve
	AtomicBatchesMax   = 128
	atomicBytes        = 1 << 20 // see Limits.AtomicBytes
)

// Publish appends one producer's batches to any partitions, in order, as a single command in the log. It requires
// `publish` on each topic, and one policy version decides for all of them. See "Producers" in PROTOCOL.md.
//
// PUBLISHED reports an outcome for each batch, whereas ERROR applies to all batches. If the request is atomic or has
// only one batch, every failure is an ERROR.
//
// The broker creates missing topics that the policy's `auto_create` covers, and keeps them even if it then rejects the
// batches. It reads no further frames meanwhile, so a pipelining client SHOULD send TOPIC_RESOLVE first. A batch that
// names an incarnation never creates a topic, and fails with `recreated` instead.
type Publish struct {
	Producer [16]byte // The producer ID, which the client chooses at random.

	// Append all batches or none. An atomic request has at most 128 batches, for different partitions, with records
	// totaling at most 1 MiB or `record_bytes`, whichever is larger.
	Atomic bool

	Batches []PublishBatch // At least one.
}

func (*Publish) Kind() Kind { return KindPublish }
func (m *Publish) fields(f *codec.Fields) {
	f.Fixed(m.Producer[:])
	f.Bool(&m.Atomic)
	codec.ReusedStructs(f, &m.Batches, FramePartitionsMax, (*PublishBatch).fields)
}

// PublishBatch is one batch for one partition.
type PublishBatch struct {
	Topic     string
	Partition uint32

	// The required topic incarnation. 0 accepts any, and 2^53-1 stands for the one in WELCOME.
	Incarnation uint64

	Epoch uint64 // The producer's epoch in this partition.

	// The first record's sequence, counted from 0 per producer, partition and epoch.
	Sequence uint64

	// The producer will not resend records below this sequence. 0 is always correct.
	Acked uint64

	Expects bool // Whether `expect` applies.

	// The offset that the first record must receive. Otherwise the batch fails with `conflict`.
	Expect int64

	Count   uint32 // The exact number of records in the blob.
	Records []byte // The blob.
}

func (b *PublishBatch) fields(f *codec.Fields) {
	codec.Str(f, &b.Topic, topic.MaxBytes)
	codec.Uint(f, &b.Partition)
	f.Uints(&b.Incarnation, &b.Epoch, &b.Sequence, &b.Acked)
	f.Bool(&b.Expects)
	f.Int(&b.Expect)
	codec.Uint(f, &b.Count)
	f.BinInPlace(&b.Records, math.MaxInt32)
}

// Published is the response to PUBLISH.
type Published struct {
	Applied uint64

	// One entry per batch of the request. Entries of failed batches are meaningless.
	Batches []PublishedBatch

	// One entry per batch whose outcome is rejected or unknown, sorted by `part`.
	Errors []Error
}

func (*Published) Kind() Kind { return KindPublished }
func (m *Published) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.ReusedStructs(f, &m.Batches, FramePartitionsMax, (*PublishedBatch).fields)
	codec.Structs(f, &m.Errors, FramePartitionsMax, (*Error).fields)
}

// PublishedBatch reports where a batch is stored.
type PublishedBatch struct {
	Incarnation uint64
	Offset      int64 // The offset of the first record.
	TimeMs      int64 // The append time, in Unix ms.

	// The batch was already in the log, and the offset and time are the original ones.
	Duplicate bool
}

func (b *PublishedBatch) fields(f *codec.Fields) {
	codec.Uint(f, &b.Incarnation)
	f.Int(&b.Offset)
	f.Int(&b.TimeMs)
	f.Bool(&b.Duplicate)
}

// TopicResolve looks up the incarnation and partition count of topics. It requires `publish` on each topic. An ERROR
// applies to all names, and if there is only one name, every failure is an ERROR.
type TopicResolve struct {
	Names []string

	// Create missing topics that the policy's `auto_create` covers.
	Create bool

	After uint64
}

func (*TopicResolve) Kind() Kind { return KindTopicResolve }
func (m *TopicResolve) fields(f *codec.Fields) {
	codec.List(f, &m.Names, FramePartitionsMax, func(f *codec.Fields, v *string) { codec.Str(f, v, topic.MaxBytes) })
	f.Bool(&m.Create)
	codec.Uint(f, &m.After)
}

func (m *TopicResolve) AfterIndex() uint64 { return m.After }

// TopicsResolved is the response to TOPIC_RESOLVE.
type TopicsResolved struct {
	Applied uint64
	Topics  []ResolvedTopic // One entry per name. Entries of failed names are meaningless.
	Errors  []Error         // One entry per failed name, sorted by `part`.
}

func (*TopicsResolved) Kind() Kind { return KindTopicsResolved }
func (m *TopicsResolved) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Structs(f, &m.Topics, FramePartitionsMax, (*ResolvedTopic).fields)
	codec.Structs(f, &m.Errors, FramePartitionsMax, (*Error).fields)
}

// ResolvedTopic describes a topic to a publisher.
type ResolvedTopic struct {
	Incarnation uint64
	Partitions  uint32 // The number of partitions.
}

// A client can publish one batch before it has read Welcome, to the topic that Welcome will describe.
const (
	IncarnationWelcomed = codec.SafeIntMax // stands for the incarnation in Welcome.Topic; no topic has it
	PartitionHashed     = 1 << 31          // if this bit is set in that batch's partition, the other bits are a hash
)

// Route returns the partition for a batch with IncarnationWelcomed: the one that it names, or its hash modulo the
// number of partitions. ok is false if there is none; the broker then rejects the batch.
func (t *ResolvedTopic) Route(partition uint32) (n uint32, ok bool) {
	if partition >= PartitionHashed && t.Partitions > 0 {
		return (partition - PartitionHashed) % t.Partitions, true
	}
	return partition, partition < t.Partitions
}

func (t *ResolvedTopic) fields(f *codec.Fields) {
	codec.Uint(f, &t.Incarnation)
	codec.Uint(f, &t.Partitions)
}
