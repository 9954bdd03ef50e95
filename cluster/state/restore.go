package state

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// restorer builds a machine from chunks. It passes each item to its subject, and keeps the progress of the reading.
//
// The read methods each read one item. They return an error if the item does not fit the state so far. If it cannot be
// decoded, they return nil, and readChunk finds the error in the codec.Cursor.
type restorer struct {
	m     *Machine
	head  head
	specs []chunkSpec
	kind  checkpoint.Kind // the kind of the last chunk
	count uint64          // the number of chunks read so far

	topics       *topicstate.Reader
	producers    *producerstate.Reader
	members      *memberstate.Reader
	groups       *groupstate.Reader
	schedule     *schedulestate.Reader
	transactions *txnstate.Reader
}

func newRestorer(l apply.Limits) *restorer {
	m := New(l)
	r := &restorer{
		m:            m,
		topics:       m.topics.NewReader(m.limits.TopicPartitions),
		producers:    m.producers.NewReader(),
		members:      m.members.NewReader(),
		groups:       m.groups.NewReader(),
		schedule:     m.schedule.NewReader(m.fitsSchedule),
		transactions: m.transactions.NewReader(),
	}
	r.specs = r.chunkSpecs()
	return r
}

// Restore makes a machine from the chunks of a checkpoint. It checks everything: malformed, missing, misplaced or
// inconsistent items are an error that wraps checkpoint.ErrDamaged, or ErrVersion if a newer program wrote them. For
// chunks of version 1 it may also wrap format.ErrPrerelease, which takes precedence.
func Restore(l apply.Limits, chunks iter.Seq2[[]byte, error]) (*Machine, error) {
	r := newRestorer(l)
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

// readChunk checks that a chunk may follow the previous one, and reads its items into the machine.
func (r *restorer) readChunk(b []byte) error {
	b, err := format.Checkpoint.CutHeader(b, checkpoint.ErrDamaged)
	if err != nil {
		return err
	}
	if len(b) == 0 {
		return checkpoint.Errorf("the chunk has no kind")
	}

	k := checkpoint.Kind(b[0])
	spec := specAfter(r.specs, k, r.kind)
	if spec == nil {
		return checkpoint.Errorf("kind %d after kind %d", k, r.kind)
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
		if err := readItem(&c); err != nil {
			return err
		}
		if err := c.Err(); err != nil {
			return checkpoint.Errorf("kind %d, item %d: %w", k, items, err)
		}
		items++
	}

	// The writer leaves out an optional kind that has no items. Head, policy and end have exactly one item.
	emptyOptional := spec.optional && !continued && items == 0
	needsOneItem := !spec.optional && spec.once
	if emptyOptional || needsOneItem && items != 1 {
		return checkpoint.Errorf("kind %d with %d items", k, items)
	}
	return nil
}

// chunkSpec says how the chunks of one kind are read.
type chunkSpec struct {
	kind     checkpoint.Kind
	read     func(*codec.Cursor) error // reads one item
	first    func(*codec.Cursor) error // reads the header item, if the kind has one
	optional bool                      // the kind is left out if it has no items
	once     bool                      // there is only one chunk; if it is not optional, it has one item
}

// chunkSpecs returns the kinds in the order of a checkpoint.
func (r *restorer) chunkSpecs() []chunkSpec {
	m := r.m
	return []chunkSpec{
		{kind: checkpoint.Head, read: r.readHead, once: true},
		{kind: checkpoint.Policy, read: m.policy.ReadPolicy, once: true},
		{kind: checkpoint.Topics, read: r.topics.ReadTopic},
		{kind: checkpoint.Partitions, read: r.topics.ReadPartition},
		{kind: checkpoint.Revocations, read: m.certificates.ReadRevocation},
		{kind: checkpoint.Producers, read: r.producers.ReadProducerItem},
		{kind: checkpoint.Ancestors, read: r.readAncestor, optional: true},
		{kind: checkpoint.Members, read: r.members.ReadMember, optional: true},
		{kind: checkpoint.Standbys, read: r.members.ReadStandby, optional: true},
		{kind: checkpoint.Tickets, first: r.members.ReadTicketsHead, read: r.members.ReadTicket, optional: true, once: true},
		{kind: checkpoint.Groups, first: r.groups.ReadGroupsHead, read: r.groups.ReadGroupItem, optional: true},
		{kind: checkpoint.Schedule, first: r.schedule.ReadScheduleHead, read: r.schedule.ReadScheduled, optional: true},
		{kind: checkpoint.Credentials, read: r.schedule.ReadCredential, optional: true},
		{kind: checkpoint.Readmissions, read: m.policy.ReadReadmission, optional: true},
		{kind: checkpoint.Skipped, read: r.readSkipped, optional: true},
		{kind: checkpoint.Time, read: m.timeline.ReadAdvances, optional: true, once: true},
		{kind: checkpoint.Tokens, read: m.certificates.ReadToken, optional: true},
		{kind: checkpoint.RenewalChains, read: m.certificates.ReadRenewalChain, optional: true},
		{kind: checkpoint.Origins, read: m.certificates.ReadOrigin, optional: true},
		{kind: checkpoint.LastDays, read: m.certificates.ReadLastDay, optional: true},
		{kind: checkpoint.Layout, read: m.segments.ReadLayout, optional: true},
		{kind: checkpoint.Idempotency, read: r.producers.ReadIdempotencyKey, optional: true},
		{kind: checkpoint.KeyPages, read: r.producers.ReadKeyPage, optional: true},
		{kind: checkpoint.Kafka, read: r.members.ReadKafkaAddress, optional: true},
		{kind: checkpoint.KafkaLeaders, read: r.members.ReadKafkaLeaders, optional: true, once: true},
		{kind: checkpoint.KafkaGroups, read: r.groups.ReadKafkaItem, optional: true},
		{kind: checkpoint.Transactions, read: r.transactions.ReadTransaction, optional: true},
		{kind: checkpoint.Aborted, read: r.transactions.ReadAborted, optional: true},
		{kind: checkpoint.Erasure, read: m.segments.ReadErasure, optional: true, once: true},
		{kind: checkpoint.Memory, read: r.members.ReadMemory, optional: true},
		{kind: checkpoint.Fencing, read: r.readFencing, optional: true, once: true},
		{kind: checkpoint.Tiers, first: m.tier.ReadTiering, read: r.topics.ReadTier, optional: true},
		{kind: checkpoint.Queues, read: r.groups.ReadQueueReview, optional: true},
		{kind: checkpoint.Attachments, read: r.groups.ReadAttachment, optional: true},
		{kind: checkpoint.Histories, read: r.groups.ReadGroupHistory, optional: true},
		{kind: checkpoint.Finished, read: r.groups.ReadFinished, optional: true},
		{kind: checkpoint.Writers, read: m.tier.ReadWriters, optional: true, once: true},
		{kind: checkpoint.Imports, read: m.imports.ReadImport, optional: true},
		{kind: checkpoint.Positions, read: r.groups.ReadStagedPositions, optional: true},
		{kind: checkpoint.End, read: r.readEnd, once: true},
	}
}

// specAfter returns the spec of kind k, or nil if k may not follow kind last.
func specAfter(specs []chunkSpec, k, last checkpoint.Kind) *chunkSpec {
	i := slices.IndexFunc(specs, func(s chunkSpec) bool { return s.kind == last })
	if k == last && i >= 0 && !specs[i].once {
		return &specs[i]
	}

	for _, s := range specs[i+1:] {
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
	h := &r.head
	if !checkpoint.Read(c, h.item) {
		return h.clusterVersion.Check() // A newer version may have other fields.
	}
	if h.segment == 0 || h.applied == 0 || h.clusterVersion == 0 {
		return checkpoint.Errorf("entry %d, segment %d, cluster version %d", h.applied, h.segment, h.clusterVersion)
	}

	m := r.m
	m.timeline.BeginEntry(h.applied, h.timeMs)
	m.timeline.SetClusterVersion(h.clusterVersion)
	m.timeline.SetEpoch(h.epoch)
	m.topics.SetCounters(h.Counters)
	m.segments.SetActive(h.segment)
	m.certificates.SetRevocationVersion(h.revVersion)
	r.producers.Expect(h.producers, h.windows)

	m.next.clusterID = h.clusterID
	m.next.clusterNumber = h.clusterNumber
	m.next.chain = h.chain
	m.next.segmentChains = h.segmentChains
	return h.clusterVersion.Check()
}

func (r *restorer) readEnd(c *codec.Cursor) error {
	var count uint64
	if checkpoint.Read(c, checkpoint.Numbers(&count)) && count != r.count {
		return checkpoint.Errorf("the end chunk counts %d chunks, but %d came before it", count, r.count)
	}
	return nil
}

// finish checks that the checkpoint was complete, and rebuilds the state that is derived from it.
func (r *restorer) finish() error {
	if r.kind != checkpoint.End {
		return checkpoint.Errorf("it ends after %d chunks, in kind %d", r.count, r.kind)
	}

	// The other subjects look their partitions up in the view.
	if err := r.topics.Finish(r.head.topics, r.head.parts); err != nil {
		return err
	}

	m := r.m
	for t := range m.next.StoredTopics {
		m.topicCounts.Add(t.CreatedBy, 1)
		m.partitionCounts.Add(t.CreatedBy, len(t.Partitions))
	}
	r.transactions.Finish()

	return cmp.Or(
		m.next.CheckLayout(),
		r.groups.Finish(),
		m.imports.CheckImports(),
		checkpoint.CheckCount("revocations", m.next.RevocationCount(), r.head.revocations),
		r.producers.Finish(),
		r.members.Finish(r.head.members),
		r.schedule.Finish())
}
