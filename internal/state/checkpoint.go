package state

import (
	"cmp"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A checkpoint is the whole state as of one entry, in chunks:
//
//	+---------+------+-------+-------+--
//	| version | kind | item  | item  | ...     each item is a msgpack array
//	| 0x01    |      |       |       |
//	+---------+------+-------+-------+--
//
// in this order of kinds; several chunks of a kind may follow each other:
//
//	1 head         one item: indexes, counters, how many items of each kind follow, the chains and the Epoch
//	2 policy       one item: the document
//	3 topics       name, incarnation, created, by, settings, partition ids; by name
//	4 partitions   id, low, next; by id
//	5 revocations  by key
//	6 producers    in order of use: 0, principal, id, used; then its windows: 1, partition, epoch, next, batches
//	48 ancestors   0 and an ancestor, the oldest first; after it 1 and the end of a partition; not there if there are
//	               none
//	8 members      by node id, with their former disks if they have any; not there if there are none
//	47 standbys    node id, in order; not there if there are none
//	9 tickets      one item: number, how many of both follow; then 0, node, key by node; then 1, number, time, copies,
//	               the newest first; not there if there are none
//	10 groups      first one item: the next id, how many groups and positions follow; then 0 and a group, by name; then
//	               1 and a position, by partition and group, and after it 2 and settled ranges, 3 and an attempt, 4 and
//	               a parked record, 7 and a detached lease; not there while the next id is 1
//	11 schedule    first one item: how many follow; then records that wait to be delivered, by id; not there if there are
//	               none
//	12 skipped     index and sum of entries that were passed over, by index; not there if there are none
//	15 time        one item: for each move of log time, the oldest first, the time after it and by how much; not there
//	               if there were none
//	16 tokens      enrolment tokens, by hash; not there if there are none
//	17 lineages    issued certificates with their renewals, by ID; not there if there are none
//	34 origins     who has authorised a lineage, by its ID; not there if there are none
//	19 layout      0 and the number of merges; 2 and a recent merge; 1 and a sealed segment, the oldest first; not there
//	               before the first rotation
//	24 idempotency hash of the principal, key, digest, memo, time, offsets; the oldest first; not there if there are none
//	26 kafka       node id and Kafka address, by member number; not there if there are none
//	28 kafka group 0 and a Kafka group, by name; after it 1 and a member, 2 and a committed offset, 3 and an offset of
//	               an open transaction, or 4 and 5 for such offsets that empty a queue; not there if there are none
//	40 transaction 0 and a transactional id, by id and principal; after it 1 and a partition, 2 and a group; not there
//	               if there are none
//	41 aborted     partition, producer, first offset, end, principal; not there if there are none
//	29 erasure     one item; not there before the first deletion or round
//	33 memory      node id and bytes, in the order of their commands; not there if there are none
//	55 fencing     one item; not there if there never was a fence
//	60 tiers       first one item: the Tiering; then a partition id and its tier, by id; not there if nothing was ever
//	               offloaded
//	61 queues      name, since when, and whether a review is due; by name; not there if there are none
//	62 attachments by queue and group; not there if there are none
//	63 histories   the past users and topics of a group, by name; not there if there are none
//	64 writers     one item; not there before the first one
//	7 end          one item: the number of chunks before it
//
// Equal states make equal chunks.

// CheckpointChunkBytes is where a chunk ends, after the item that reaches it.
const CheckpointChunkBytes = 256 << 10

type chunkKind byte

const (
	chunkHead         chunkKind = 1
	chunkPolicy       chunkKind = 2
	chunkTopics       chunkKind = 3
	chunkPartitions   chunkKind = 4
	chunkRevocations  chunkKind = 5
	chunkProducers    chunkKind = 6
	chunkEnd          chunkKind = 7
	chunkMembers      chunkKind = 8  // comes before the end
	chunkTickets      chunkKind = 9  // comes before the end; always one chunk
	chunkGroups       chunkKind = 10 // comes before the end
	chunkSchedule     chunkKind = 11 // comes before the end
	chunkSkipped      chunkKind = 12 // comes before the end
	chunkTime         chunkKind = 15 // comes before the end; always one chunk
	chunkTokens       chunkKind = 16
	chunkLineages     chunkKind = 17
	chunkLayout       chunkKind = 19
	chunkIdempotency  chunkKind = 24
	chunkKafka        chunkKind = 26
	chunkKafkaGroups  chunkKind = 28
	chunkErasure      chunkKind = 29
	chunkMemory       chunkKind = 33
	chunkOrigins      chunkKind = 34
	chunkTransactions chunkKind = 40
	chunkAborted      chunkKind = 41
	chunkStandbys     chunkKind = 47
	chunkFencing      chunkKind = 55
	chunkAncestors    chunkKind = 48
	chunkTiers        chunkKind = 60
	chunkQueues       chunkKind = 61
	chunkAttachments  chunkKind = 62
	chunkHistories    chunkKind = 63
	chunkWriters      chunkKind = 64
)

// Tags of items in a chunk of producers.
const (
	producerTag = 0
	windowTag   = 1
)

// Tags of items in the chunk of tickets, after its first.
const (
	encryptionKeyTag = 0
	ticketKeyTag     = 1
)

// Checkpoint is the state as of one entry. It never changes; any goroutine may encode it while Apply continues.
type Checkpoint struct {
	view      *View
	producers []checkpointProducer
	windows   []checkpointWindow
	keys      []*idempotencyKey
}

// checkpointProducer is a producer as of the checkpoint. Its windows are the next count entries of Checkpoint.windows.
type checkpointProducer struct {
	key    producerKey
	usedMs int64
	count  int
}

type checkpointWindow struct {
	partition topic.PartitionID
	window    *window
}

// Checkpoint captures the state after the last entry. Call it from the goroutine that calls Apply. It walks over the
// producers; their windows are copied only when they change.
func (m *Machine) Checkpoint() *Checkpoint {
	m.producers.generation++ // windows of an older one belong to checkpoints, and are copied before they change
	return m.capture()
}

// capture is a checkpoint that is valid until the next Apply.
func (m *Machine) capture() *Checkpoint {
	ps := m.producers
	c := &Checkpoint{view: m.View(), producers: make([]checkpointProducer, 0, len(ps.byKey)),
		windows: make([]checkpointWindow, 0, ps.windows.all), keys: m.keys.byAge}
	for p := ps.root.oldest(ofAll); p != &ps.root; p = p.links[ofAll].newer {
		c.producers = append(c.producers, checkpointProducer{p.key, p.usedMs, len(p.windows)})
		for id, w := range p.windows {
			c.windows = append(c.windows, checkpointWindow{id, w})
		}
	}
	return c
}

// Index is the raft index of the last entry in the checkpoint.
func (c *Checkpoint) Index() uint64 { return c.view.applied }

// Segment is the number of the segment that is active after the checkpoint.
func (c *Checkpoint) Segment() uint64 { return c.view.segment }

// Chunks encodes the checkpoint. A chunk is valid until the next one is made.
func (c *Checkpoint) Chunks() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		w := chunkWriter{yield: yield, buf: make([]byte, 0, CheckpointChunkBytes+4096),
			version: format.Checkpoint.At(c.view.clusterVersion)}
		w.begin(chunkHead)
		v := c.view
		w.put(v.headItem(&itemCounts{uint64(v.TopicCount()), uint64(v.PartitionCount()), uint64(v.revocations.len),
			uint64(len(c.producers)), uint64(len(c.windows)), uint64(v.members.len)}))
		w.begin(chunkPolicy)
		w.put(v.policy.item)
		w.begin(chunkTopics)
		v.allTopics(func(t *Topic) bool { return w.add(t.item) })
		c.parts(&w)
		w.begin(chunkRevocations)
		addAll(&w, chunkRevocations, v.revocations.all(), func(r Revocation) itemFields { return r.item })
		c.writeProducers(&w)
		c.ancestors(&w)
		addAll(&w, chunkMembers, v.members.all(), func(m Member) itemFields { return m.item(m.Former != "") })
		addAll(&w, chunkStandbys, v.standbys, func(node string) itemFields { return standbyItem(&node) })
		c.tickets(&w)
		c.groups(&w)
		c.schedule(&w)
		addAll(&w, chunkSkipped, slices.Values(v.skipped), func(s Skipped) itemFields { return s.item })
		c.writeAdvances(&w)
		addAll(&w, chunkTokens, v.tokens.all(), func(t *Token) itemFields { return t.fields })
		addAll(&w, chunkLineages, v.Lineages(""), func(l Lineage) itemFields { return l.fields })
		addAll(&w, chunkOrigins, v.origins.all(), func(o Origin) itemFields { return o.fields })
		c.layout(&w)
		addAll(&w, chunkIdempotency, slices.Values(c.keys), func(k *idempotencyKey) itemFields { return k.item })
		addAll(&w, chunkKafka, slices.Values(v.kafkaAddresses), func(a SetKafkaAddress) itemFields { return a.fields })
		c.kafkaGroups(&w)
		c.transactions(&w)
		if e := v.erasure; e != (Erasure{}) {
			w.begin(chunkErasure)
			w.put(e.fields)
		}

		addAll(&w, chunkMemory, slices.Values(v.memories), func(s SetMemory) itemFields { return s.fields })
		c.fencing(&w)
		c.tiers(&w)
		c.attachments(&w)
		c.writers(&w)
		w.begin(chunkEnd)
		w.put(numbers(&w.count))
		w.flush()
	}
}

func (c *Checkpoint) parts(w *chunkWriter) {
	w.begin(chunkPartitions)
	for p := range c.view.Partitions() {
		if !w.add(p.item) {
			return
		}
	}
}

func (c *Checkpoint) writeProducers(w *chunkWriter) {
	w.begin(chunkProducers)
	windows := c.windows
	for i := range c.producers {
		p := &c.producers[i]
		w.put(p.item)
		own := slices.Clone(windows[:p.count])
		windows = windows[p.count:]
		slices.SortFunc(own, func(a, b checkpointWindow) int { return cmp.Compare(a.partition, b.partition) })

		for _, at := range own {
			w.buf = at.window.appendItem(w.buf, at.partition)
			if !w.split() {
				return
			}
		}

		if !w.split() {
			return
		}
	}
}

// tickets writes no chunk if it would be empty.
func (c *Checkpoint) tickets(w *chunkWriter) {
	v, members := c.view, c.view.membersWithKeys()
	if v.ticketNumber == 0 && len(members) == 0 {
		return
	}

	w.begin(chunkTickets)
	w.put(numbers(&v.ticketNumber, new(uint64(len(members))), new(uint64(len(v.tickets)))))
	for _, m := range members {
		w.put((&SetEncryptionKey{m.Node, m.EncryptionKey}).item)
	}

	for i := range v.tickets {
		w.put(v.tickets[i].item)
	}
}

// membersWithKeys returns the nodes that have an encryption key.
func (v *View) membersWithKeys() []Member {
	return slices.DeleteFunc(v.Members(), func(m Member) bool { return m.EncryptionKey == EncryptionKey{} })
}

const windowItemFields = 5

// appendItem does not use the field visitor, because a checkpoint can have millions of batches.
func (w *window) appendItem(dst []byte, id topic.PartitionID) []byte {
	dst = codec.AppendArray(dst, windowItemFields)
	dst = codec.AppendUint(dst, windowTag)
	dst = codec.AppendUint(dst, uint64(id))
	dst = codec.AppendUint(dst, w.epoch)
	dst = codec.AppendUint(dst, w.next)
	dst = codec.AppendArray(dst, 3*len(w.batches))

	for i := range w.batches {
		s := w.batches[i]
		dst = codec.AppendUint(dst, uint64(s.offset))
		dst = codec.AppendUint(dst, uint64(s.timeMs))
		dst = codec.AppendUint(dst, uint64(s.count))
	}
	return dst
}

// chunkWriter builds chunks and passes them on.
type chunkWriter struct {
	yield func([]byte) bool
	buf   []byte
	kind  chunkKind
	count uint64
	items uint64 // that split has seen
	ended bool

	version uint8 // of the format
}

// begin passes on the current chunk and starts one of kind k.
func (w *chunkWriter) begin(k chunkKind) {
	w.flush()
	w.kind = k
	w.buf = append(format.Checkpoint.AppendHeader(w.buf[:0], w.version), byte(k))
}

// split ends the chunk if it is large. It returns whether to go on.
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
