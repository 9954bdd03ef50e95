package manage

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Limits of one answer to DEAD_LIST. The client asks again for the rest.
const (
	deadPageMax   = 1_000
	deadBodiesMax = 512 << 10 // the size of the answer, which its last record may exceed
	deadReadBytes = 256 << 10 // the size of one read of the dead-letter topic
	deadScanBytes = 4 << 20   // the bytes scanned in a partition of that topic, which other groups may share

	deadOriginalsBytes = 64 << 20 // the bytes read for original records, so that other readers get their turn
)

// deadLetterPage fills one answer to DEAD_LIST.
type deadLetterPage struct {
	node   *session.Node
	view   *state.View
	group  *groupstate.Group
	caller *session.Caller
	memory *readbudget.Reservation // held from the first read on, except while the page waits for the bucket

	reader    *session.Reader
	parked    *group.RecordReader // reads through reader
	originals *group.RecordReader // only checks that the originals of dead letters still exist

	later       []topic.PartitionID // the partitions after the current one
	deadLetters []byte              // the dead letters after the current one that are read already

	answer          *protocol.DeadRecords
	recordsMax      int
	bodies          bool
	bytes, bytesMax int
	hiddenBytes     int // the size of the parked records that were read, but are hidden from the caller
}

// ListDeadRecords returns one page of the dead records of a group, ordered by partition id and offset. A dead record is
// either parked in its own topic, or was copied to the dead-letter topic.
func ListDeadRecords(c *session.Caller, m *protocol.DeadList) (protocol.Message, *apierror.Error) {
	// Bodies are records, so they count against the read quota.
	bytesMax := deadBodiesMax
	if m.Bodies {
		var fail *apierror.Error
		if bytesMax, fail = c.AwaitRead(bytesMax); fail != nil {
			return nil, fail
		}
		if fail := c.Require(session.Consuming, topic.Name(m.Group)); fail != nil { // The right may have ended meanwhile.
			return nil, fail
		}
	}

	name := topic.Name(m.Group)
	view := c.Node.Replica.View()
	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotNative(c.Node.Replica.View(), name)
	}
	if fail := c.After(view.Applied()); fail != nil { // The state shows a record before the store can read it.
		return nil, fail
	}

	ctx, cancel := c.BucketContext()
	defer cancel()

	// A page reads dead letters and their originals, so it may have two batches at once.
	memory := c.ReadReservation(deadReadBytes + bytesMax + view.LargestBatch())
	defer memory.Release()

	reader := c.NewReader(policy.Consume)
	originals := reader
	originals.OffsetsOnly = true

	page := &deadLetterPage{node: c.Node, view: view, group: g, caller: c, memory: memory,
		reader: &reader, parked: reader.Records(), originals: originals.Records(),
		answer: &protocol.DeadRecords{GroupID: uint64(g.ID)}, recordsMax: pageOf(m.Max, deadPageMax),
		bodies: m.Bodies, bytesMax: bytesMax}

	// Hidden tells the client that the list may be incomplete. Skipping a record sets it too, because the group may have
	// left its topic, or a deny rule may cover that.
	page.answer.Hidden = !coversPatterns(c.Subject(), groupstate.PatternsOf(&g.Spec), policy.Consume)

	// m.ID and m.Offset say where the previous page has ended.
	partitions := deadPartitions(view, g)
	for i, id := range partitions {
		page.later = partitions[i+1:]
		from := topic.Offset(0)
		switch {
		case uint64(id) < m.ID:
			continue
		case uint64(id) == m.ID:
			from = topic.Offset(m.Offset)
		}
		if more, fail := page.addPartition(ctx, id, from); fail != nil {
			return nil, fail
		} else if more {
			break
		}
	}

	// CodeStale makes the session handle the request again, under the new policy.
	if !page.reader.InForce() {
		return nil, apierror.Rejected(protocol.CodeStale, "the policy has changed meanwhile; try again")
	}
	if m.Bodies {
		reader.ChargeQuota(int64(page.bytes))
	}
	return page.answer, nil
}

// deadPartitions returns the partitions in which a group can have dead records, by id.
func deadPartitions(view *state.View, g *groupstate.Group) (ids []topic.PartitionID) {
	for id := range view.DeadPartitions(g.ID) {
		if cur, _ := view.Cursor(g.ID, id); cur.ParkedCount() > 0 {
			ids = append(ids, id)
		}
	}
	if t, ok := view.Topic(g.Spec.DeadLetterTopic()); ok {
		ids = append(ids, t.Partitions...)
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

// addPartition adds a partition's dead records, unless the caller may not consume its topic. full says that the page
// ends here, either at a limit or before a record that cannot be read.
func (p *deadLetterPage) addPartition(ctx context.Context, id topic.PartitionID, from topic.Offset) (full bool,
	fail *apierror.Error) {
	part, _ := p.view.Partition(id)
	cur, _ := p.view.Cursor(p.group.ID, id)
	switch {
	case !p.reader.May(part.Topic):
		p.answer.Hidden = true
		return false, nil
	case part.Topic == p.group.Spec.DeadLetterTopic():
		return p.addDeadLetters(ctx, &part, cur, max(from, cur.AckFloor))
	}

	for at, parked := range cur.ParkedFrom(from) {
		if p.full() {
			return p.stop(id, at), nil
		}

		b, raw, err := p.recordAt(ctx, p.parked, id, at)
		if errors.Is(err, session.ErrHidden) {
			p.answer.Hidden = true
			p.hiddenBytes += p.reader.Scanned()
			continue
		}

		removed := errors.Is(err, group.ErrCompacted)
		_, objectDamaged := errors.AsType[*tier.Damage](err)
		if errors.Is(err, storage.ErrTrimmed) { // Retention has deleted the record since the view was taken.
			continue
		}
		if removed || objectDamaged && !p.bodies {
			b = new(batch.Batch) // List the record without its content, so that it can be purged.
		} else if err != nil {
			return p.stopAtError(id, at, p.node.ReadError(id, at, err))
		}

		p.add(&protocol.DeadRecord{Topic: string(part.Topic), Partition: part.Index, Offset: int64(at),
			Attempts: parked.Count, Died: codec.TimeOf(parked.AtMs), Reason: parked.Reason, Published: codec.TimeOf(b.TimeMs),
			Publisher: b.Publisher, PublisherSPKI: hex.EncodeToString(b.SPKI[:]),
			Gone: removed || !p.group.Spec.Matches(part.Topic),
			Item: protocol.DeadItem{ID: uint64(id), Offset: int64(at)}}, raw)
	}

	return false, nil
}

// addDeadLetters adds the group's dead letters in one partition of the dead-letter topic, unless they were replayed or
// purged, and reports whether the page is full. Other groups and publishers may use the topic too, so it has to scan
// and filter. The page also ends after deadScanBytes, even if it is empty, and before a read that fails.
func (p *deadLetterPage) addDeadLetters(ctx context.Context, part *topicstate.Partition, cur *groupstate.Cursor,
	from topic.Offset) (full bool, fail *apierror.Error) {
	p.prefetch()
	defer func() { p.deadLetters = nil }()

	var rest []byte
	for seen := 0; from < part.Next; {
		if seen > deadScanBytes {
			return p.stop(part.ID, from), nil
		}

		var next topic.Offset
		rest, next, fail = p.reader.ReadWaiting(ctx, part.ID, from, deadReadBytes, p.memory)
		if fail != nil && fail.Code() != protocol.CodeTrimmed {
			return p.stopAtError(part.ID, from, fail)
		}

		// If records were deleted meanwhile, go on with those that are left.
		if current, _ := p.node.Replica.View().Partition(part.ID); fail != nil && current.Low > from {
			from = current.Low
			continue
		}
		if next <= from {
			return false, nil
		}

		// Each dead letter is a batch of its own, whose epoch is the id of the group that wrote it.
		isListed := func(epoch uint64, at topic.Offset) bool {
			return topic.GroupID(epoch) == p.group.ID && !cur.Settled(at)
		}
		for _, hidden := range p.reader.Hidden {
			p.answer.Hidden = p.answer.Hidden || isListed(hidden.Epoch, hidden.From)
		}

		seen += p.reader.Scanned()
		for len(rest) > 0 {
			var b batch.Batch
			if rest, fail = p.reader.Parse(rest, &b); fail != nil {
				return false, fail
			}
			if p.full() {
				return p.stop(part.ID, b.BaseOffset), nil
			}

			if b.IsDeadLetterIn(part.Topic) && isListed(b.Epoch, b.BaseOffset) {
				p.deadLetters = rest // for upcoming
				p.addDeadLetter(ctx, part, &b)
			}
		}
		from = next
	}
	return false, nil
}

// addDeadLetter adds one dead letter. It is Gone unless its original still exists in a topic of the group.
func (p *deadLetterPage) addDeadLetter(ctx context.Context, part *topicstate.Partition, b *batch.Batch) {
	o := b.Origin
	r := &protocol.DeadRecord{Topic: o.Topic, Partition: o.Partition, Offset: int64(o.Offset), Attempts: o.Count,
		Died: codec.TimeOf(b.TimeMs), Reason: o.Reason, Published: codec.TimeOf(o.TimeMs), Gone: true,
		Publisher: o.Publisher, PublisherSPKI: hex.EncodeToString(o.SPKI[:]), DeadLetterTopic: string(part.Topic),
		Item: protocol.DeadItem{Offset: int64(o.Offset), DeadLetterID: uint64(part.ID),
			DeadLetterOffset: int64(b.BaseOffset)}}

	// The list names only publishers that the broker has verified.
	if o.IsRestoredDeadLetter() {
		r.Publisher = b.Publisher
		r.PublisherSPKI = hex.EncodeToString(b.SPKI[:])
	}

	if from, ok := p.originOf(b); ok && o.Offset >= from.Low && !p.isRemoved(ctx, &from, b) {
		r.Item.ID = uint64(from.ID)
		r.Gone = !p.group.Spec.Matches(from.Topic)
	}
	p.add(r, b.Records)
}

// isRemoved reports whether the original of a dead letter was compacted away, or has expired and was erased.
func (p *deadLetterPage) isRemoved(ctx context.Context, part *topicstate.Partition, deadLetter *batch.Batch) bool {
	if !mayBeRemoved(part, deadLetter) {
		return false
	}
	_, _, err := p.recordAt(ctx, p.originals, part.ID, deadLetter.Origin.Offset)
	return errors.Is(err, group.ErrCompacted)
}

// mayBeRemoved reports whether the original of a dead letter could have been removed. Only then must it be read.
func mayBeRemoved(part *topicstate.Partition, deadLetter *batch.Batch) bool {
	var r batch.Record
	records := batch.Records(deadLetter.Records)
	at := deadLetter.Origin.Offset

	return at < part.RemovedBelow || part.Tier.IsLost(at) || !records.Next(&r) || r.TTL > 0
}

// prefetchMax is how many partitions a page looks ahead.
const prefetchMax = 64

func (p *deadLetterPage) prefetch() {
	p.node.Store.Prefetch(string(p.caller.Peer.Principal), p.upcoming)
}

// upcoming yields the records that the page is likely to read next, so that the tier can download them in parallel: the
// originals of the next dead letters, and the first dead record of each later partition.
func (p *deadLetterPage) upcoming(yield func(topic.PartitionID, topic.Offset) bool) {
	var deadLetter batch.Batch
	for rest, err := batch.Parse(p.deadLetters, &deadLetter); err == nil; rest, err = batch.Parse(rest, &deadLetter) {
		from, ok := p.originOf(&deadLetter)
		if ok && mayBeRemoved(&from, &deadLetter) && !yield(from.ID, deadLetter.Origin.Offset) {
			return
		}
	}

	for _, id := range p.later[:min(len(p.later), prefetchMax)] {
		cursor, _ := p.view.Cursor(p.group.ID, id)
		first := cursor.AckFloor
		for at := range cursor.ParkedFrom(0) {
			first = at
			break
		}

		if !yield(id, first) {
			return
		}
	}
}

// originOf returns the partition that a dead letter comes from, unless its topic was deleted since.
func (p *deadLetterPage) originOf(deadLetter *batch.Batch) (topicstate.Partition, bool) {
	o := deadLetter.Origin
	if o == nil {
		return topicstate.Partition{}, false
	}

	// The records of a restored copy are older than their topic. Only their death shows that the topic existed.
	existedMs := o.TimeMs
	if p.view.Import(topic.Name(o.Topic)) != nil {
		existedMs = deadLetter.TimeMs
	}

	t, ok := p.view.Topic(topic.Name(o.Topic))
	if !ok || t.CreatedMs > existedMs || int(o.Partition) >= len(t.Partitions) {
		return topicstate.Partition{}, false
	}

	return p.view.Partition(t.Partitions[o.Partition])
}

// recordAt reads one record. If that is in the bucket, it waits for the download without holding memory.
func (p *deadLetterPage) recordAt(ctx context.Context, records *group.RecordReader, id topic.PartitionID,
	at topic.Offset) (b *batch.Batch, raw []byte, err error) {
	err = tier.Await(ctx, func() error {
		if !p.memory.Acquire(p.caller.Context()) {
			return apierror.ErrShutdown
		}

		b, raw, err = records.At(id, at)
		if tier.AsPending(err) != nil {
			p.memory.Release()
			p.prefetch()
		}
		return err
	})
	return b, raw, err
}

func (p *deadLetterPage) add(r *protocol.DeadRecord, raw []byte) {
	if p.bodies {
		r.Encoded = slices.Clone(raw)
	}

	// The constant estimates the fields of fixed size.
	p.bytes += len(r.Encoded) + len(r.Reason) + len(r.Publisher) + len(r.Topic) + len(r.DeadLetterTopic) + 320
	p.answer.Records = append(p.answer.Records, *r)
}

func (p *deadLetterPage) full() bool {
	read := p.parked.BytesRead() + p.originals.BytesRead() + p.hiddenBytes
	return len(p.answer.Records) >= p.recordsMax || p.bytes >= p.bytesMax || read >= deadOriginalsBytes
}

// stopAtError ends the page before a record that cannot be read. Only a page that is still empty fails, so the client
// gets all records before it.
func (p *deadLetterPage) stopAtError(id topic.PartitionID, at topic.Offset,
	fail *apierror.Error) (bool, *apierror.Error) {
	if len(p.answer.Records) > 0 {
		return p.stop(id, at), nil
	}
	return false, fail
}

// stop notes where the next page begins. It always returns true, for "the page is full".
func (p *deadLetterPage) stop(id topic.PartitionID, at topic.Offset) bool {
	p.answer.More = true
	p.answer.ID = uint64(id)
	p.answer.Offset = int64(at)
	return true
}
