package state

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// View is the state after one raft index. It is immutable: any goroutine may keep and read it, and nobody may change
// what it returns.
type View struct {
	applied       uint64
	chain         Chain
	segmentChains []Chain // the oldest first; never changed in place
	timeMs        int64
	advances      []Advance // the oldest first; never changed in place

	clusterID      string
	clusterNumber  uint16 // a restore or recovery changes the id, but not the number
	epoch          Epoch
	ancestors      []*Ancestor // the oldest first; never changed in place
	clusterVersion format.ClusterVersion

	generation   uint64
	topicChanges []TopicChange // those of the latest generations

	segment uint64
	layout  plan.Layout
	erasure Erasure
	fencing Fencing
	tiering Tiering
	writers Writers

	nextPartition   topic.PartitionID
	nextIncarnation topic.Incarnation
	topics          btree.Tree[topic.Name, *Topic]
	topicsBySegment btree.Tree[string, *Topic] // by segmentHashes and incarnation
	incarnations    idTable[topic.Incarnation, *Topic]
	parts           btree.Tree[topic.PartitionID, *Partition] // Next is not set here; see nextOffsets
	nextOffsets     idTable[topic.PartitionID, topic.Offset]  // separate from parts, because every publish changes them

	policy      PolicyDoc
	revocations btree.Tree[string, Revocation]
	revVersion  uint64
	tokens      btree.Tree[string, *Token]  // by hash
	lineages    btree.Tree[string, Lineage] // by ID
	origins     btree.Tree[string, Origin]  // by ID of the lineage

	members        btree.Tree[string, Member]
	kafkaAddresses []SetKafkaAddress // by member number - 1; never changed in place
	memories       []SetMemory       // never changed in place
	largestBatch   int
	ticketNumber   uint64

	nextGroup   GroupID
	kafkaGroups btree.Tree[topic.Name, *KafkaGroup]
	groups      btree.Tree[topic.Name, *Group]
	cursors     btree.Tree[string, *Cursor] // by cursorKey; none in partitions that a group never touched
	deadCursors btree.Tree[string, uint64]  // the partitions of the cursors with deaths, by cursorKey.groupKey
	tickets     []TicketKey                 // newest first; never changed in place
	skipped     []Skipped                   // by index; never changed in place

	attachments attachments
	imports     imports
	positions   btree.Tree[string, *StagePositions] // by import and number

	scheduled         btree.Tree[topic.Offset, *Scheduled]  // by id
	dueByTarget       btree.Tree[string, *Scheduled]        // by targetKey
	dueByPublisher    btree.Tree[string, *Scheduled]        // by publisherKey
	firstDue          btree.Tree[string, *Scheduled]        // the earliest record of each publisher, by dueKey
	scheduledByOffset btree.Tree[topic.Offset, *Scheduled]  // by At
	scheduledFor      btree.Tree[topic.PartitionID, uint64] // the number of scheduled records for each Target

	transactions     btree.Tree[string, *transactionalID]  // by transactionKey
	openTransactions btree.Tree[string, *Transaction]      // the full form of the open transactions
	openRanges       btree.Tree[string, *transactionRange] // by partition and first offset
	abortedRanges    btree.Tree[string, *transactionRange] // by abortedKey
}

// freeze prepares v for being copied: later changes of v or of the copy do not affect the other. It must list every
// tree of the view.
func (v *View) freeze() {
	btree.Freeze(&v.topics)
	btree.Freeze(&v.topicsBySegment)
	v.incarnations.freeze()
	btree.Freeze(&v.parts)
	v.nextOffsets.freeze()
	btree.Freeze(&v.revocations)
	btree.Freeze(&v.tokens)
	btree.Freeze(&v.lineages)
	btree.Freeze(&v.origins)
	btree.Freeze(&v.members)
	btree.Freeze(&v.kafkaGroups)
	btree.Freeze(&v.groups)
	btree.Freeze(&v.cursors)
	btree.Freeze(&v.deadCursors)
	v.attachments.freeze()
	v.imports.freeze()
	btree.Freeze(&v.positions)
	btree.Freeze(&v.scheduled)
	btree.Freeze(&v.dueByTarget)
	btree.Freeze(&v.dueByPublisher)
	btree.Freeze(&v.firstDue)
	btree.Freeze(&v.scheduledByOffset)
	btree.Freeze(&v.scheduledFor)
	btree.Freeze(&v.transactions)
	btree.Freeze(&v.openTransactions)
	btree.Freeze(&v.openRanges)
	btree.Freeze(&v.abortedRanges)
}

// Partition is one partition and its readable range [Low, Next).
type Partition struct {
	ID          topic.PartitionID
	Topic       topic.Name
	Incarnation topic.Incarnation
	Index       uint32       // its number in the topic, from 0
	Low         topic.Offset // first readable offset
	Next        topic.Offset // offset that the next record gets
	Tier        *Tier        // nil if the disks have all its records
	Cleaning
}

// Applied is the raft index of the last applied entry.
func (v *View) Applied() uint64 { return v.applied }

// TimeMs is the log time: the highest time of an entry so far, unix ms.
func (v *View) TimeMs() int64 { return v.timeMs }

// ClusterID is the id that Init set, or "".
func (v *View) ClusterID() string { return v.clusterID }

// Generation changes whenever a topic or partition is created or deleted, or the topics of a group change.
func (v *View) Generation() uint64 { return v.generation }

// Segment is the number of the active segment of the log, from 1.
func (v *View) Segment() uint64 { return v.segment }

// Topic finds a topic by name. It never finds that of an unfinished import, because the name may come from a client.
func (v *View) Topic(name topic.Name) (*Topic, bool) {
	if isImporting(name) {
		return nil, false
	}

	return btree.Get(&v.topics, name)
}

// TopicByIncarnation finds a topic by its incarnation, or returns nil. Among many topics it is faster than Topic.
func (v *View) TopicByIncarnation(id topic.Incarnation) *Topic { return v.incarnations.get(id) }

// putTopic adds a topic, or replaces it.
func (v *View) putTopic(t *Topic) {
	btree.Set(&v.topics, t.Name, t)
	v.indexTopic(t)
	setByID(&v.incarnations, t.Incarnation, t)
}

// TopicCount is the number of topics.
func (v *View) TopicCount() int { return btree.Len(&v.topics) }

// PartitionCount is the number of partitions of all topics.
func (v *View) PartitionCount() int { return btree.Len(&v.parts) }

// Topics yields the topics after the name from (exclusive; "" = all), in byte order of their names, until yield returns
// false.
func (v *View) Topics(from string, yield func(*Topic) bool) {
	btree.From(&v.topics, topic.Name(from))(func(t *Topic) bool {
		return string(t.Name) == from || IsHidden(t.Name) || yield(t)
	})
}

// NextIncarnation returns the incarnation that the next topic or import will get. All earlier ones are lower.
func (v *View) NextIncarnation() topic.Incarnation { return v.nextIncarnation }

// StoredTopics yields every topic, including those that no client can see.
func (v *View) StoredTopics(yield func(*Topic) bool) {
	btree.All(&v.topics)(yield)
}

// Partition finds a partition by id.
func (v *View) Partition(id topic.PartitionID) (Partition, bool) {
	p, ok := btree.Get(&v.parts, id)
	if !ok {
		return Partition{}, false
	}
	return v.withNext(*p), true
}

// NextOffset is the Next of a partition, or 0 if it does not exist. Among many partitions it is faster than Partition.
func (v *View) NextOffset(id topic.PartitionID) topic.Offset { return v.nextOffsets.get(id) }

func (v *View) withNext(p Partition) Partition {
	p.Next = v.NextOffset(p.ID)
	return p
}

// Partitions yields every partition, by id.
func (v *View) Partitions() iter.Seq[*Partition] {
	return func(yield func(*Partition) bool) {
		btree.All(&v.parts)(func(p *Partition) bool { return yield(new(v.withNext(*p))) })
	}
}

// Policy is the current policy document; Version 0 means that there is none.
func (v *View) Policy() PolicyDoc { return v.policy }

// RevocationVersion grows with every change of the revocation list.
func (v *View) RevocationVersion() uint64 { return v.revVersion }

// Revocations lists the revocation list, sorted by kind, issuer and value. The caller owns the slice.
func (v *View) Revocations() []Revocation {
	return slices.AppendSeq(make([]Revocation, 0, btree.Len(&v.revocations)), btree.All(&v.revocations))
}

// pairKey is a key that sorts by a, then by b.
func pairKey(a, b uint64) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), a), b))
}
