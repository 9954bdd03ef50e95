package state

import (
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// A checkpoint is the whole state as of one entry, in chunks:
//
//	+---------+------+-------+-------+--
//	| version | kind | item  | item  | ...     each item is a msgpack array
//	| 0x01    |      |       |       |
//	+---------+------+-------+-------+--
//
// The kinds come in the order below, and several chunks of one kind may follow each other. Kinds marked with * are left
// out if they would be empty. If a kind has several types of items, each item starts with a tag, shown in brackets.
//
//	 1 head           one item: indexes, counters, the numbers of items that follow, the chains and the Epoch
//	 2 policy         one item: the document
//	 3 topics         name, incarnation, creation time, creator, settings, partition ids; by name
//	 4 partitions     id, low offset, next offset, progress of compaction; by id
//	 5 revocations    by key
//	 6 producers      [0] a producer, the least recently used first; after each, [1] its windows
//	                  From cluster version 2, those of Kafka follow all others.
//	48 ancestors *    [0] an ancestor, the oldest first; after each, [1] the end offsets of its partitions
//	 8 members *      by node id, with their former disks if they have any
//	47 standbys *     node ids, in order
//	 9 tickets *      a header with the last key number and two counts; [0] the public keys of nodes, by node;
//	                  [1] the ticket keys, the newest first
//	10 groups *       a header with the next id and two counts; [0] the groups, by name; [1] the cursors, by partition
//	                  and group, each followed by its details (group_checkpoint.go); [6] the number of items. The kind
//	                  is left out only while the next id is 1.
//	11 schedule *     a header with the count; the scheduled records, by id
//	85 credentials *  the id of a scheduled record and its credential, by id; from cluster version 4
//	86 readmitted *   the readmissions of the policy's oidc rules, by key and lifetime; from cluster version 4
//	12 skipped *      index and checksum of each entry that an operator skipped, by index
//	15 time *         one item: for each jump of log time, the time after it and its length; the oldest first
//	16 tokens *       enrolment tokens, by hash
//	17 renewals *     renewal chains: issued certificates with their renewals, by ID
//	34 origins *      the certificate that authorised a renewal chain, by the chain's ID
//	71 last days *    the time beyond which a renewal chain is not renewed, by the chain's ID
//	19 layout *       [0] the number of merges; [2] the recent merges; [1] the sealed segments, the oldest first
//	24 idempotency *  hash of the principal, key, digest, memo, time, offsets, any untraced digest; the oldest first
//	26 kafka *        node id and Kafka address, by member number
//	87 kafka leader * one item; from cluster version 4
//	28 kafka group *  [0] a Kafka group, by name; after each, [1] its members, [2] its committed offsets, and [3] its
//	                  offsets in open transactions. Offsets that let a queue delete records have [4] and [5] instead.
//	                  A group of the consumer protocol has [6] instead of [0], and other fields in its members.
//	40 transaction *  [0] a transactional id, by id and principal; after each, [1] its partitions and [2] its groups
//	41 aborted *      partition, producer, first offset, end, principal
//	29 erasure *      one item
//	33 memory *       node id and bytes, in the order of their commands
//	55 fencing *      one item
//	60 tiers *        a header with the Tiering; partition ids with their tiers, by id
//	61 queues *       name, the entry that made it a queue, and whether a review is due; by name
//	62 attachments *  by queue and group
//	63 histories *    the past users, topics and regular expressions of a group, by name
//	80 finished *    partition id and a range of finished jobs, by partition and offset; from cluster version 4
//	64 writers *      one item
//	65 imports *      the unfinished imports by name, then the finished ones
//	70 positions *    the staged positions of groups, by import and number
//	 7 end            one item: the number of chunks before it
//
// Equal states make equal chunks. Digest relies on that.

// CheckpointChunkBytes is the target size of a chunk. A chunk ends after the item that reaches this size.
const CheckpointChunkBytes = 256 << 10

// chunkKind says what a chunk contains. The values are stored; chunkSpecs has their order in a checkpoint.
type chunkKind byte

const (
	chunkHead          chunkKind = 1
	chunkPolicy        chunkKind = 2
	chunkTopics        chunkKind = 3
	chunkPartitions    chunkKind = 4
	chunkRevocations   chunkKind = 5
	chunkProducers     chunkKind = 6
	chunkEnd           chunkKind = 7
	chunkMembers       chunkKind = 8
	chunkTickets       chunkKind = 9
	chunkGroups        chunkKind = 10
	chunkSchedule      chunkKind = 11
	chunkCredentials   chunkKind = 85
	chunkReadmissions  chunkKind = 86
	chunkSkipped       chunkKind = 12
	chunkTime          chunkKind = 15
	chunkTokens        chunkKind = 16
	chunkRenewalChains chunkKind = 17
	chunkLayout        chunkKind = 19
	chunkIdempotency   chunkKind = 24
	chunkKafka         chunkKind = 26
	chunkKafkaLeaders  chunkKind = 87
	chunkKafkaGroups   chunkKind = 28
	chunkErasure       chunkKind = 29
	chunkMemory        chunkKind = 33
	chunkOrigins       chunkKind = 34
	chunkTransactions  chunkKind = 40
	chunkAborted       chunkKind = 41
	chunkStandbys      chunkKind = 47
	chunkFencing       chunkKind = 55
	chunkAncestors     chunkKind = 48
	chunkTiers         chunkKind = 60
	chunkQueues        chunkKind = 61
	chunkAttachments   chunkKind = 62
	chunkHistories     chunkKind = 63
	chunkWriters       chunkKind = 64
	chunkImports       chunkKind = 65
	chunkPositions     chunkKind = 70
	chunkLastDays      chunkKind = 71
	chunkFinished      chunkKind = 80
)

// Checkpoint is the state as of one entry. It never changes; any goroutine may encode it while Apply continues.
type Checkpoint struct {
	view *View
	producerCheckpoint
}

// Checkpoint captures the state after the last entry. Call it from the goroutine that calls Apply. It walks over the
// producers; their windows are copied only when they change.
func (m *Machine) Checkpoint() *Checkpoint {
	// A new generation makes all existing windows shared, so Apply copies them before it changes them.
	m.producers.native.generation++
	m.producers.kafka.generation++
	return m.capture()
}

// capture returns a checkpoint that shares the live windows, and so is valid only until the next Apply.
func (m *Machine) capture() *Checkpoint {
	return &Checkpoint{view: m.View(), producerCheckpoint: m.producers.capture()}
}

// Index is the raft index of the last entry in the checkpoint.
func (c *Checkpoint) Index() uint64 { return c.view.applied }

// Segment is the number of the segment that is active after the checkpoint.
func (c *Checkpoint) Segment() uint64 { return c.view.segment }

// Chunks encodes the checkpoint. All chunks share one buffer, so each is valid only until the next is yielded.
//
// The order of the kinds is part of the format, and must match chunkSpecs. If the caller stops early, the remaining
// steps still run, but yield nothing.
func (c *Checkpoint) Chunks() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		// The spare capacity is for the item that crosses the target size.
		w := chunkWriter{yield: yield, buf: make([]byte, 0, CheckpointChunkBytes+4096),
			version: format.Checkpoint.At(c.view.clusterVersion)}

		// The head announces the numbers of items, so that Restore notices missing ones.
		w.begin(chunkHead)
		v := c.view
		w.put(v.headItem(&itemCounts{uint64(v.TopicCount()), uint64(v.PartitionCount()), uint64(btree.Len(&v.revocations)),
			uint64(len(c.producers)), uint64(len(c.windows)), uint64(btree.Len(&v.members))}))

		// Every checkpoint has these kinds, even if they are empty.
		w.begin(chunkPolicy)
		w.put(v.policy.item)
		v.writeTopics(&w)
		v.writePartitions(&w)
		v.writeRevocations(&w)
		c.writeProducers(&w)

		// The other kinds are written only if they have content. So a new feature changes no checkpoint until it is used.
		v.writeAncestors(&w)
		v.writeMembers(&w)
		v.writeTickets(&w)
		v.writeGroups(&w)
		v.writeSchedule(&w)
		v.writeCredentials(&w)
		v.writeReadmissions(&w)
		addAll(&w, chunkSkipped, slices.Values(v.skipped), func(s Skipped) itemFields { return s.item })
		v.writeAdvances(&w)

		v.writeCertificates(&w)
		v.writeLayout(&w)
		c.writeIdempotencyKeys(&w)
		v.writeKafkaAddresses(&w)
		v.writeKafkaLeaders(&w)

		v.writeKafkaGroups(&w)
		v.writeTransactions(&w)
		v.writeErasure(&w)

		v.writeMemories(&w)
		v.writeFencing(&w)
		v.writeTiers(&w, btree.All(&v.partitions))
		v.writeAttachments(&w)
		v.writeWriters(&w)
		v.writeImports(&w)
		v.writeStagedPositions(&w)

		// Beginning the last chunk flushes the previous one, so the count includes it.
		w.begin(chunkEnd)
		w.put(numbers(&w.count))
		w.flush()
	}
}

// chunkWriter builds chunks and passes them on.
type chunkWriter struct {
	yield func([]byte) bool
	buf   []byte
	kind  chunkKind // the kind of the current chunk
	count uint64    // the number of chunks yielded so far
	items uint64    // the number of calls of split; writeGroups counts its items with it
	ended bool      // The consumer wants no more chunks.

	version uint8 // the version of the checkpoint format
}

// begin passes on the current chunk and starts one of kind k.
func (w *chunkWriter) begin(k chunkKind) {
	w.flush()
	w.kind = k
	w.buf = append(format.Checkpoint.AppendHeader(w.buf[:0], w.version), byte(k))
}

// split is called after an item, and starts a new chunk if the current one is full. It returns false if the consumer
// wants no more chunks.
func (w *chunkWriter) split() bool {
	w.items++
	if len(w.buf) >= CheckpointChunkBytes {
		w.begin(w.kind)
	}
	return !w.ended
}

// flush passes on the current chunk, even one without items.
func (w *chunkWriter) flush() {
	if len(w.buf) == 0 || w.ended {
		return
	}
	w.ended = !w.yield(w.buf)
	w.count++
}
