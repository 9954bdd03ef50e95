package state

import (
	"encoding/binary"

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

// Applied is the raft index of the last applied entry.
func (v *View) Applied() uint64 { return v.applied }

// TimeMs is the log time: the highest time of an entry so far, unix ms.
func (v *View) TimeMs() int64 { return v.timeMs }

// ClusterID is the id that Init set, or "".
func (v *View) ClusterID() string { return v.clusterID }

// pairKey is a key that sorts by a, then by b.
func pairKey(a, b uint64) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), a), b))
}
