package state

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ErrCheckpoint is wrapped by every error about a checkpoint that is damaged.
var ErrCheckpoint = errors.New("the checkpoint is damaged")

// restorer builds a machine from chunks.
type restorer struct {
	m            *Machine
	want         itemCounts
	wantOptional optionalCounts
	kind         chunkKind // of the last chunk
	count        uint64    // chunks so far

	homes       map[topic.PartitionID]*partition // of partitions that a topic lists and that were not described yet
	lastName    string
	lastID      topic.PartitionID
	lastTier    topic.PartitionID
	lastKafka   *KafkaGroup
	lastKeyNode string // of the last encryption key
	lastStandby string
	groups      *restoredGroups // nil = none yet
	home        *partition      // partition of the schedule; nil = none
	producer    *producer

	lastTransaction *Transaction
}

// optionalCounts are the numbers of items that the first items of optional kinds announce.
type optionalCounts struct{ nodeKeys, ticketKeys, groups, cursors, scheduled uint64 }

// Restore makes a machine from the chunks of a checkpoint. It checks everything: malformed, missing, misplaced or
// inconsistent items are an error that wraps ErrCheckpoint, or ErrVersion if a newer program wrote them.
func Restore(l Limits, chunks iter.Seq2[[]byte, error]) (*Machine, error) {
	r := &restorer{m: New(l), homes: map[topic.PartitionID]*partition{}}
	var newer error
	for b, err := range chunks {
		if err != nil {
			return nil, err
		}
		if newer != nil {
			continue // a checksum after the last chunk may show that the version byte is only damaged
		}

		if err := r.chunk(b); errors.Is(err, ErrVersion) {
			newer = err
		} else if err != nil {
			return nil, fmt.Errorf("chunk %d: %w", r.count, err)
		}
		r.count++
	}

	if newer != nil {
		return nil, newer
	}
	if err := r.end(); err != nil {
		return nil, err
	}

	r.m.publishView()
	return r.m, nil
}

func checkpointError(text string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCheckpoint, fmt.Errorf(text, args...))
}

// chunk reads the next chunk.
func (r *restorer) chunk(b []byte) error {
	b, err := format.Checkpoint.CutHeader(b, ErrCheckpoint)
	if err != nil {
		return err
	}
	if len(b) == 0 {
		return checkpointError("it has no kind")
	}

	k := chunkKind(b[0])
	spec := specAfter(k, r.kind)
	if spec == nil {
		return checkpointError("kind %d after kind %d", k, r.kind)
	}

	continued := k == r.kind // it is empty if the last item has just filled the previous chunk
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

	if spec.optional && !continued && items == 0 || !spec.optional && spec.once && items != 1 {
		return checkpointError("kind %d with %d items", k, items)
	}
	return nil
}

// chunkSpec says how the chunks of one kind are read.
type chunkSpec struct {
	kind     chunkKind
	read     func(*restorer, *codec.Cursor) error // one item
	first    func(*restorer, *codec.Cursor) error // the first item, if it is different
	optional bool                                 // the kind is left out if it has no items
	once     bool                                 // there is only one chunk; if it is not optional, it has one item
}

// chunkSpecs has the kinds in the order of a checkpoint.
var chunkSpecs = []chunkSpec{
	{kind: chunkHead, read: (*restorer).head, once: true},
	{kind: chunkPolicy, read: (*restorer).policy, once: true},
	{kind: chunkTopics, read: (*restorer).topic},
	{kind: chunkPartitions, read: (*restorer).partition},
	{kind: chunkRevocations, read: (*restorer).revocation},
	{kind: chunkProducers, read: (*restorer).producerItem},
	{kind: chunkAncestors, read: (*restorer).ancestor, optional: true},
	{kind: chunkMembers, read: (*restorer).member, optional: true},
	{kind: chunkStandbys, read: (*restorer).standby, optional: true},
	{kind: chunkTickets, first: (*restorer).ticketsHead, read: (*restorer).ticket, optional: true, once: true},
	{kind: chunkGroups, first: (*restorer).groupsHead, read: (*restorer).group, optional: true},
	{kind: chunkSchedule, first: (*restorer).scheduleHead, read: (*restorer).scheduled, optional: true},
	{kind: chunkSkipped, read: (*restorer).skipped, optional: true},
	{kind: chunkTime, read: (*restorer).advances, optional: true, once: true},
	{kind: chunkTokens, read: (*restorer).token, optional: true},
	{kind: chunkLineages, read: (*restorer).lineage, optional: true},
	{kind: chunkOrigins, read: (*restorer).origin, optional: true},
	{kind: chunkLayout, read: (*restorer).layout, optional: true},
	{kind: chunkIdempotency, read: (*restorer).idempotencyKey, optional: true},
	{kind: chunkKafka, read: (*restorer).kafkaAddress, optional: true},
	{kind: chunkKafkaGroups, read: (*restorer).kafkaItem, optional: true},
	{kind: chunkTransactions, read: (*restorer).transaction, optional: true},
	{kind: chunkAborted, read: (*restorer).aborted, optional: true},
	{kind: chunkErasure, read: (*restorer).erasure, optional: true, once: true},
	{kind: chunkMemory, read: (*restorer).memory, optional: true},
	{kind: chunkFencing, read: (*restorer).fencing, optional: true, once: true},
	{kind: chunkTiers, first: (*restorer).tiering, read: (*restorer).tier, optional: true},
	{kind: chunkQueues, read: (*restorer).queueReview, optional: true},
	{kind: chunkAttachments, read: (*restorer).attachment, optional: true},
	{kind: chunkHistories, read: (*restorer).groupHistory, optional: true},
	{kind: chunkWriters, read: (*restorer).writers, optional: true, once: true},
	{kind: chunkEnd, read: (*restorer).last, once: true},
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

func (r *restorer) head(c *codec.Cursor) error {
	v := &r.m.next
	if read(c, v.headItem(&r.want)) && (v.segment == 0 || v.applied == 0 || v.clusterVersion == 0) {
		return checkpointError("entry %d, segment %d, cluster version %d", v.applied, v.segment, v.clusterVersion)
	}
	return v.clusterVersion.Check()
}

func (r *restorer) policy(c *codec.Cursor) error {
	p := &r.m.next.policy
	if read(c, p.item) && len(p.Document) > r.m.limits.PolicyBytes {
		return checkpointError("a policy of %d bytes", len(p.Document))
	}
	p.Document = append([]byte(nil), p.Document...)
	return nil
}

// topic adds a topic and its partitions, whose offsets come later.
func (r *restorer) topic(c *codec.Cursor) error {
	t := new(Topic)
	if !read(c, t.item) {
		return nil
	}

	n := len(t.Partitions)
	if _, err := topic.ParseName(string(t.Name)); err != nil && (t.Name != scheduleTopic || n != 1) {
		return checkpointError("%w", err)
	}

	switch {
	case string(t.Name) <= r.lastName:
		return checkpointError("topic %q after %q", t.Name, r.lastName)
	case uint32(n) != t.Spec.Partitions || n == 0 || n > r.m.limits.TopicPartitions:
		return checkpointError("topic %q has %d partitions and settings for %d", t.Name, n, t.Spec.Partitions)
	case !validID(t.Incarnation, r.m.next.nextIncarnation):
		return checkpointError("topic %q has incarnation %d, the next is %d", t.Name, t.Incarnation,
			r.m.next.nextIncarnation)
	case r.m.next.TopicByIncarnation(t.Incarnation) != nil:
		return checkpointError("topic %q has incarnation %d, which is another's", t.Name, t.Incarnation)
	}

	r.lastName = string(t.Name)
	r.m.next.putTopic(t)
	for i, id := range t.Partitions {
		if !validID(id, r.m.next.nextPartition) || r.homes[id] != nil {
			return checkpointError("topic %q lists partition %d, which is another's or was never made", t.Name, id)
		}
		r.homes[id] = &partition{id: id, incarnation: t.Incarnation, name: t.Name, index: uint32(i)}
	}
	return nil
}

func (r *restorer) partition(c *codec.Cursor) error {
	var p Partition
	if !read(c, p.item) {
		return nil
	}

	id := p.ID
	low := p.Low
	next := p.Next
	part := r.homes[id]
	if part == nil || id <= r.lastID || low > next {
		return checkpointError("partition %d from %d to %d, after partition %d: it has no topic, or it is out of order",
			id, low, next, r.lastID)
	}

	r.lastID = id
	part.low = low
	part.next = next
	part.cleaning = p.Cleaning
	r.m.parts[id] = part
	if part.name == scheduleTopic {
		r.home = part
	}
	return nil
}

func (r *restorer) revocation(c *codec.Cursor) error {
	var v Revocation
	if !read(c, v.item) {
		return nil
	}
	if reason := v.problem(); reason != "" || !r.m.next.revocations.append(v.key(), v) {
		return checkpointError("revocation of %q: %s; or it is out of order", v.Value, reason)
	}
	return nil
}

// producerItem reads a producer, or a window of the last producer.
func (r *restorer) producerItem(c *codec.Cursor) error {
	if tagOf(*c) == windowTag {
		return r.window(c)
	}

	var p checkpointProducer
	if !read(c, p.item) {
		return nil
	}

	ps, key := r.m.producers, p.key
	if key.principal == "" || ps.byKey[key] != nil || uint64(len(ps.byKey)) >= r.want.producers {
		return checkpointError("producer %x of %q appears twice, or is one too many", key.id, key.principal)
	}

	r.producer = ps.link(key)
	r.producer.usedMs = p.usedMs
	return nil
}

func (r *restorer) window(c *codec.Cursor) error {
	if c.Array(windowItemFields) != windowItemFields || c.Uint() != windowTag {
		c.Fail(codec.ErrCount)
	}

	id := topic.PartitionID(c.Uint())
	w := &window{epoch: c.Uint(), next: c.Uint()}
	n := c.Array(3 * WindowBatches)
	for range n / 3 {
		w.batches = append(w.batches,
			sent{offset: topic.Offset(c.UintMax(math.MaxInt64)), timeMs: int64(c.UintMax(timeMsMax)),
				count: uint32(c.UintMax(sequenceMask))})
	}

	if c.Err() != nil {
		return nil
	}

	part := r.m.parts[id]
	if part == nil || r.producer == nil || r.producer.windows[id] != nil || n%3 != 0 || n == 0 {
		return checkpointError("a window on partition %d has no partition, no producer, or appears twice", id)
	}

	r.m.producers.linkWindow(r.producer, part, w)
	return nil
}

func (r *restorer) member(c *codec.Cursor) error {
	var m Member
	peek := *c
	hasFormer := peek.Array(codec.FieldsMax) > memberItemFields
	if read(c, m.item(hasFormer)) && (m.Node == "" || !r.m.next.members.append(m.Node, m)) {
		return checkpointError("node %q is out of order", m.Node)
	}
	return nil
}

func (r *restorer) last(c *codec.Cursor) error {
	var count uint64
	if read(c, numbers(&count)) && count != r.count {
		return checkpointError("it is the end of another number of chunks")
	}
	return nil
}

// end compares the counts and builds the trees.
func (r *restorer) end() error {
	if r.kind != chunkEnd {
		return checkpointError("it ends after %d chunks, in kind %d", r.count, r.kind)
	}
	if r.groups != nil && !r.groups.counted {
		return checkpointError("the last item of groups is missing")
	}
	if err := r.m.next.checkLayout(); err != nil {
		return err
	}

	v := &r.m.next
	for id, part := range r.m.parts {
		v.parts.set(id, part.snapshot())
		v.nextOffsets.set(id, part.next)
	}

	if err := r.checkQueues(); err != nil {
		return err
	}

	r.m.usage.count(v)
	return r.checkCounts(v)
}

// checkCounts compares the numbers of items with those that were announced.
func (r *restorer) checkCounts(v *View) error {
	ps := r.m.producers
	for _, count := range []struct {
		what      string
		got, want uint64
	}{
		{"topics", uint64(v.topics.len), r.want.topics}, {"partitions", uint64(len(r.m.parts)), r.want.parts},
		{"partitions of topics", uint64(len(r.homes)), r.want.parts},
		{"revocations", uint64(v.revocations.len), r.want.revocations},
		{"producers", uint64(len(ps.byKey)), r.want.producers}, {"windows", uint64(ps.windows.all), r.want.windows},
		{"nodes", uint64(v.members.len), r.want.members},
		{"keys of nodes", uint64(len(v.membersWithKeys())), r.wantOptional.nodeKeys},
		{"ticket keys", uint64(len(v.tickets)), r.wantOptional.ticketKeys},
		{"groups", uint64(v.groups.len), r.wantOptional.groups},
		{"cursors", uint64(v.cursors.len), r.wantOptional.cursors},
		{"scheduled records", uint64(v.ScheduleCount()), r.wantOptional.scheduled},
	} {
		if count.got != count.want {
			return checkpointError("%d %s, should be %d", count.got, count.what, count.want)
		}
	}

	return nil
}
