package state

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ErrCheckpoint is wrapped by every error about a checkpoint that is damaged.
var ErrCheckpoint = errors.New("the checkpoint (the saved state of topics, groups and producers) is damaged")

// restorer builds a machine from chunks. It passes each item to its subject, and keeps the progress of the reading.
//
// The read methods each read one item. They return an error if the item does not fit the state so far. If it cannot be
// decoded, they return nil, and readChunk finds the error in the codec.Cursor.
type restorer struct {
	m            *Machine
	want         itemCounts
	wantOptional optionalCounts
	kind         chunkKind // the kind of the last chunk
	count        uint64    // the number of chunks read so far

	listedParts  map[topic.PartitionID]*partition // all partitions that the topics list
	schedulePart *partition                       // the partition of the schedule; nil if there is none
	groups       *restoredGroups                  // nil before the first chunk of groups
	credentials  []sharedCredential               // of scheduled records, by their number

	// The last item of each kind. It is needed to check the order, or because the following items belong to it.
	lastTopic       string
	lastPartition   topic.PartitionID
	lastTier        topic.PartitionID
	lastFinished    *partitionJobs
	lastKafka       *KafkaGroup
	lastKeyNode     string
	lastStandby     string
	lastProducer    *producer
	lastTransaction *Transaction
}

// optionalCounts are the numbers of items that the first items of optional kinds announce.
type optionalCounts struct{ nodeKeys, ticketKeys, groups, cursors, scheduled uint64 }

// Restore makes a machine from the chunks of a checkpoint. It checks everything: malformed, missing, misplaced or
// inconsistent items are an error that wraps ErrCheckpoint, or ErrVersion if a newer program wrote them. For
// chunks of version 1 it may also wrap format.ErrPrerelease, which takes precedence.
func Restore(l Limits, chunks iter.Seq2[[]byte, error]) (*Machine, error) {
	r := &restorer{m: New(l), listedParts: map[topic.PartitionID]*partition{}}
	var otherRelease error
	converts := false
	for b, err := range chunks {
		if err != nil {
			return nil, err
		}
		if otherRelease != nil {
			// Read on to the end. A checksum after the last chunk may show that the chunk is corrupt instead.
			continue
		}

		converts = converts || r.count == 0 && IsPrereleaseHead(b)
		if converts {
			b = convertPrerelease(b)
		}

		switch err := r.readChunk(b); {
		case errors.Is(err, ErrVersion):
			otherRelease = err
		case err != nil && isFirstVersion(b):
			otherRelease = prereleaseError{}
		case err != nil:
			return nil, fmt.Errorf("chunk %d: %w", r.count, err)
		}
		r.count++
	}

	if otherRelease != nil {
		return nil, otherRelease
	}
	if err := r.finish(); err != nil {
		return nil, err
	}

	r.m.publishView()
	return r.m, nil
}

func checkpointError(text string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCheckpoint, fmt.Errorf(text, args...))
}

// readChunk checks that a chunk may follow the previous one, and reads its items into the machine.
func (r *restorer) readChunk(b []byte) error {
	b, err := format.Checkpoint.CutHeader(b, ErrCheckpoint)
	if err != nil {
		return err
	}
	if len(b) == 0 {
		return checkpointError("the chunk has no kind")
	}

	k := chunkKind(b[0])
	spec := specAfter(k, r.kind)
	if spec == nil {
		return checkpointError("kind %d after kind %d", k, r.kind)
	}

	// A chunk that continues its kind has no header item. It may even be empty, if the last item happened to fill the
	// previous chunk.
	continued := k == r.kind
	r.kind = k

	c := codec.NewCursor(b[1:])
	items := 0
	for c.More() {
		readItem := spec.read
		if spec.first != nil && !continued && items == 0 {
			readItem = spec.first
		}
		if err := readItem(r, &c); err != nil {
			return err
		}
		if err := c.Err(); err != nil {
			return checkpointError("kind %d, item %d: %w", k, items, err)
		}
		items++
	}

	// The writer leaves out an optional kind that has no items. Head, policy and end have exactly one item.
	emptyOptional := spec.optional && !continued && items == 0
	needsOneItem := !spec.optional && spec.once
	if emptyOptional || needsOneItem && items != 1 {
		return checkpointError("kind %d with %d items", k, items)
	}
	return nil
}

// chunkSpec says how the chunks of one kind are read.
type chunkSpec struct {
	kind     chunkKind
	read     func(*restorer, *codec.Cursor) error // reads one item
	first    func(*restorer, *codec.Cursor) error // reads the header item, if the kind has one
	optional bool                                 // the kind is left out if it has no items
	once     bool                                 // there is only one chunk; if it is not optional, it has one item
}

// readBy turns a method of a subject into a reader for chunkSpecs.
func readBy[S subject[S]](read func(S, *restorer, *codec.Cursor) error) func(*restorer, *codec.Cursor) error {
	return func(r *restorer, c *codec.Cursor) error { return read(subjectOf[S](r.m), r, c) }
}

// chunkSpecs has the kinds in the order of a checkpoint.
var chunkSpecs = []chunkSpec{
	{kind: chunkHead, read: (*restorer).readHead, once: true},
	{kind: chunkPolicy, read: (*restorer).readPolicy, once: true},
	{kind: chunkTopics, read: readBy((*topicMachine).readTopic)},
	{kind: chunkPartitions, read: readBy((*topicMachine).readPartition)},
	{kind: chunkRevocations, read: readBy((*certificateMachine).readRevocation)},
	{kind: chunkProducers, read: readBy((*producerMachine).readProducerItem)},
	{kind: chunkAncestors, read: (*restorer).readAncestor, optional: true},
	{kind: chunkMembers, read: readBy((*memberMachine).readMember), optional: true},
	{kind: chunkStandbys, read: readBy((*memberMachine).readStandby), optional: true},
	{kind: chunkTickets, first: readBy((*memberMachine).readTicketsHead),
		read: readBy((*memberMachine).readTicket), optional: true, once: true},
	{kind: chunkGroups, first: readBy((*groupMachine).readGroupsHead),
		read: readBy((*groupMachine).readGroupItem), optional: true},
	{kind: chunkSchedule, first: readBy((*scheduleMachine).readScheduleHead),
		read: readBy((*scheduleMachine).readScheduled), optional: true},
	{kind: chunkCredentials, read: readBy((*scheduleMachine).readCredential), optional: true},
	{kind: chunkReadmissions, read: (*restorer).readReadmission, optional: true},
	{kind: chunkSkipped, read: (*restorer).readSkipped, optional: true},
	{kind: chunkTime, read: (*restorer).readAdvances, optional: true, once: true},
	{kind: chunkTokens, read: readBy((*certificateMachine).readToken), optional: true},
	{kind: chunkRenewalChains, read: readBy((*certificateMachine).readRenewalChain), optional: true},
	{kind: chunkOrigins, read: readBy((*certificateMachine).readOrigin), optional: true},
	{kind: chunkLastDays, read: readBy((*certificateMachine).readLastDay), optional: true},
	{kind: chunkLayout, read: readBy((*segmentMachine).readLayout), optional: true},
	{kind: chunkIdempotency, read: readBy((*producerMachine).readIdempotencyKey), optional: true},
	{kind: chunkKafka, read: readBy((*memberMachine).readKafkaAddress), optional: true},
	{kind: chunkKafkaLeaders, read: readBy((*memberMachine).readKafkaLeaders), optional: true, once: true},
	{kind: chunkKafkaGroups, read: readBy((*kafkaGroupMachine).readKafkaItem), optional: true},
	{kind: chunkTransactions, read: readBy((*transactionMachine).readTransaction), optional: true},
	{kind: chunkAborted, read: readBy((*transactionMachine).readAborted), optional: true},
	{kind: chunkErasure, read: readBy((*segmentMachine).readErasure), optional: true, once: true},
	{kind: chunkMemory, read: readBy((*memberMachine).readMemory), optional: true},
	{kind: chunkFencing, read: (*restorer).readFencing, optional: true, once: true},
	{kind: chunkTiers, first: readBy((*tierMachine).readTiering), read: readBy((*tierMachine).readTier), optional: true},
	{kind: chunkQueues, read: readBy((*queueMachine).readQueueReview), optional: true},
	{kind: chunkAttachments, read: readBy((*queueMachine).readAttachment), optional: true},
	{kind: chunkHistories, read: readBy((*queueMachine).readGroupHistory), optional: true},
	{kind: chunkFinished, read: readBy((*queueMachine).readFinished), optional: true},
	{kind: chunkWriters, read: readBy((*tierMachine).readWriters), optional: true, once: true},
	{kind: chunkImports, read: readBy((*importMachine).readImport), optional: true},
	{kind: chunkPositions, read: readBy((*importMachine).readStagedPositions), optional: true},
	{kind: chunkEnd, read: (*restorer).readEnd, once: true},
}

// specAfter returns the spec of kind k, or nil if k may not follow kind last.
func specAfter(k, last chunkKind) *chunkSpec {
	i := slices.IndexFunc(chunkSpecs, func(s chunkSpec) bool { return s.kind == last })
	if k == last && i >= 0 && !chunkSpecs[i].once {
		return &chunkSpecs[i]
	}

	for _, s := range chunkSpecs[i+1:] {
		if s.kind == k {
			return &s
		}
		if !s.optional {
			break
		}
	}

	return nil
}

func (r *restorer) readHead(c *codec.Cursor) error {
	v := &r.m.next
	if read(c, v.headItem(&r.want)) && (v.segment == 0 || v.applied == 0 || v.clusterVersion == 0) {
		return checkpointError("entry %d, segment %d, cluster version %d", v.applied, v.segment, v.clusterVersion)
	}
	return v.clusterVersion.Check()
}

func (r *restorer) readEnd(c *codec.Cursor) error {
	var count uint64
	if read(c, numbers(&count)) && count != r.count {
		return checkpointError("the end chunk counts %d chunks, but %d came before it", count, r.count)
	}
	return nil
}

// finish checks that the checkpoint was complete, and rebuilds the state that is derived from it.
func (r *restorer) finish() error {
	if r.kind != chunkEnd {
		return checkpointError("it ends after %d chunks, in kind %d", r.count, r.kind)
	}
	if r.groups != nil && !r.groups.counted {
		return checkpointError("the last item of groups is missing")
	}
	if err := r.m.next.checkLayout(); err != nil {
		return err
	}

	// Partitions enter the view only now, because a later chunk than their own adds their tiers.
	v := &r.m.next
	for id, part := range r.m.parts {
		btree.Set(&v.partitions, id, part.snapshot())
		setByID(&v.nextOffsets, id, part.next)
	}

	if err := r.m.queues.checkQueues(); err != nil {
		return err
	}
	if err := r.m.kafkaGroups.checkKafkaConsumers(); err != nil {
		return err
	}
	if err := r.m.imports.checkImports(); err != nil {
		return err
	}

	// A cursor is complete only after the items that follow it.
	for key, c := range btree.Entries(&v.cursors, "") {
		v.indexDeaths(readCursorKey(key), nil, c)
	}

	r.m.usage.rebuild(v)
	return r.checkCounts(v)
}

// checkCounts compares the numbers of items with those that were announced.
func (r *restorer) checkCounts(v *View) error {
	native, kafka := r.m.producers.native, r.m.producers.kafka
	for _, count := range []struct {
		what      string
		got, want uint64
	}{
		{"topics", uint64(btree.Len(&v.topics)), r.want.topics}, {"partitions", uint64(len(r.m.parts)), r.want.parts},
		{"partitions of topics", uint64(len(r.listedParts)), r.want.parts},
		{"revocations", uint64(btree.Len(&v.revocations)), r.want.revocations},
		{"producers", uint64(len(native.byKey) + len(kafka.byKey)), r.want.producers},
		{"windows", uint64(native.windows.all + kafka.windows.all), r.want.windows},
		{"nodes", uint64(btree.Len(&v.members)), r.want.members},
		{"keys of nodes", uint64(len(v.membersWithKeys())), r.wantOptional.nodeKeys},
		{"ticket keys", uint64(len(v.tickets)), r.wantOptional.ticketKeys},
		{"groups", uint64(btree.Len(&v.groups)), r.wantOptional.groups},
		{"cursors", uint64(btree.Len(&v.cursors)), r.wantOptional.cursors},
		{"scheduled records", uint64(v.ScheduleCount()), r.wantOptional.scheduled},
	} {
		if count.got != count.want {
			return checkpointError("%d %s, should be %d", count.got, count.what, count.want)
		}
	}

	return nil
}
