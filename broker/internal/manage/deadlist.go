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
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Limits of one answer to DEAD_LIST. The client asks again for the rest.
const (
	deadPageMax   = 1_000
	deadBodiesMax = 512 << 10 // or one larger record
	deadReadBytes = 256 << 10 // per read of the dead-letter topic
	deadScanBytes = 4 << 20   // of the dead-letter topic, which other groups may share

	deadOriginalsBytes = 64 << 20 // of the batches with the originals, so that other readers get their turn
)

// deadLetterPage fills one answer to DEAD_LIST.
type deadLetterPage struct {
	node    *session.Node
	view    *state.View
	group   *state.Group
	reader  session.Reader
	records group.RecordReader
	caller  *session.Caller
	memory  *readbudget.Reservation // held from the first read on, except while the page waits for the bucket

	later   []topic.PartitionID // the partitions after the current one
	letters []byte              // the dead letters after the current one that are read already

	answer          *protocol.DeadRecords
	most            int
	bodies          bool
	bytes, bytesMax int
}

// ListDeadRecords shows the dead records of a group, a page at a time: partition after partition, by id.
func ListDeadRecords(c *session.Caller, m *protocol.DeadList) (protocol.Message, *apierror.Error) {
	bytesMax := deadBodiesMax
	if m.Bodies {
		var fail *apierror.Error
		if bytesMax, fail = c.AwaitRead(bytesMax); fail != nil {
			return nil, fail
		}
		if fail := c.Require(session.Consuming, topic.Name(m.Group)); fail != nil { // the right may have ended meanwhile
			return nil, fail
		}
	}
	name := topic.Name(m.Group)
	view := c.Node.Replica.View()
	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotNative(c.Node.Replica.View(), name)
	}
	if fail := c.After(view.Applied()); fail != nil { // a record is known before it is readable
		return nil, fail
	}
	ctx, cancel := c.Patience()
	defer cancel()

	// A page reads dead letters and their originals, so it may have two batches at once.
	memory := c.ReadReservation(deadReadBytes + bytesMax + view.LargestBatch())
	defer memory.Release()

	p := &deadLetterPage{node: c.Node, view: view, group: g, reader: c.NewReader(policy.Consume),
		caller: c, memory: memory,
		records: group.RecordReader{Log: c.Node.Store, View: view, By: string(c.Peer.Principal)},
		answer:  &protocol.DeadRecords{}, most: pageOf(m.Max, deadPageMax), bodies: m.Bodies, bytesMax: bytesMax}
	for _, text := range g.Spec.Topics { // whether or not there is such a topic, or a dead record
		if pattern, err := topic.ParsePattern(text); err != nil || !c.Subject().DecidePattern(policy.Consume, pattern).Allow {
			p.answer.Hidden = true
		}
	}
	partitions := deadPartitions(view, g)
	for i, id := range partitions {
		p.later = partitions[i+1:]
		from := topic.Offset(0)
		switch {
		case uint64(id) < m.ID:
			continue
		case uint64(id) == m.ID:
			from = topic.Offset(m.Offset)
		}
		if more, fail := p.partition(ctx, id, from); fail != nil {
			return nil, fail
		} else if more {
			break
		}
	}
	if !p.reader.InForce() {
		return nil, apierror.Rejected(protocol.CodeStale, "the policy has changed meanwhile; try again")
	}
	if m.Bodies {
		c.ChargeRead(int64(p.bytes))
	}
	return p.answer, nil
}

// deadPartitions returns the partitions in which a group can have dead records, by id.
func deadPartitions(view *state.View, g *state.Group) (ids []topic.PartitionID) {
	view.Topics("", func(t *state.Topic) bool { // also those that it has left
		for _, id := range t.Partitions {
			if cur, _ := view.Cursor(g.ID, id); cur.ParkedCount() > 0 || t.Name == g.Spec.DeadLetterTopic() {
				ids = append(ids, id)
			}
		}
		return true
	})
	slices.Sort(ids)
	return ids
}

// partition adds a partition's dead records, and reports whether the page is full.
func (p *deadLetterPage) partition(ctx context.Context, id topic.PartitionID, from topic.Offset) (full bool,
	fail *apierror.Error) {
	part, _ := p.view.Partition(id)
	cur, _ := p.view.Cursor(p.group.ID, id)
	switch {
	case !p.reader.May(part.Topic):
		return false, nil
	case part.Topic == p.group.Spec.DeadLetterTopic():
		return p.addDeadLetters(ctx, &part, cur, max(from, cur.AckFloor))
	}

	for at, parked := range cur.ParkedFrom(from) {
		if p.full() {
			return p.stop(id, at), nil
		}

		b, raw, err := p.recordAt(ctx, id, at)
		removed := errors.Is(err, group.ErrCompacted)
		_, objectIsAway := errors.AsType[*tier.Damage](err)
		if errors.Is(err, storage.ErrTrimmed) {
			continue
		} else if removed || objectIsAway && !p.bodies {
			b = new(batch.Batch) // it is listed, so that it can be purged
		} else if err != nil {
			return p.refuse(id, at, p.node.ReadError(id, at, err))
		}

		p.add(&protocol.DeadRecord{Topic: string(part.Topic), Partition: part.Index, Offset: int64(at),
			Attempts: parked.Count, Died: codec.TimeOf(parked.AtMs), Reason: parked.Reason, Published: codec.TimeOf(b.TimeMs),
			Publisher: b.Publisher, PublisherSPKI: hex.EncodeToString(b.SPKI[:]),
			Gone: removed || !p.group.Spec.Matches(part.Topic),
			Item: protocol.DeadItem{ID: uint64(id), Offset: int64(at)}}, raw)
	}

	return false, nil
}

// addDeadLetters adds the group's own dead letters of a partition.
func (p *deadLetterPage) addDeadLetters(ctx context.Context, part *state.Partition, cur *state.Cursor,
	from topic.Offset) (full bool, fail *apierror.Error) {
	p.node.Store.Prefetch(p.records.By, p.upcoming)
	defer func() { p.letters = nil }()

	var rest []byte
	for seen := 0; from < part.Next; {
		if seen > deadScanBytes {
			return p.stop(part.ID, from), nil
		}
		rest, _, fail = p.reader.ReadWaiting(ctx, part.ID, from, deadReadBytes, p.memory)
		if fail != nil && fail.Code() != protocol.CodeTrimmed {
			return p.refuse(part.ID, from, fail)
		} else if len(rest) == 0 {
			return false, nil // trimmed just now: the next request sees it
		}
		for seen += p.reader.Scanned(); len(rest) > 0; {
			var b batch.Batch
			if rest, fail = p.reader.Parse(rest, &b); fail != nil {
				return false, fail
			}
			from = b.BaseOffset
			if p.full() {
				return p.stop(part.ID, from), nil
			}
			from = b.End()
			if group.MovedFrom(&b, part.Topic) && state.GroupID(b.Epoch) == p.group.ID &&
				!cur.Settled(b.BaseOffset) && !p.reader.Hides(&b.Meta) {
				p.letters = rest
				p.addDeadLetter(ctx, part, &b)
			}
		}
	}
	return false, nil
}

func (p *deadLetterPage) addDeadLetter(ctx context.Context, part *state.Partition, b *batch.Batch) {
	o := b.Origin
	r := &protocol.DeadRecord{Topic: o.Topic, Partition: o.Partition, Offset: int64(o.Offset), Attempts: o.Count,
		Died: codec.TimeOf(b.TimeMs), Reason: o.Reason, Published: codec.TimeOf(o.TimeMs), Gone: true,
		Publisher: o.Publisher, PublisherSPKI: hex.EncodeToString(o.SPKI[:]), DeadLetterTopic: string(part.Topic),
		Item: protocol.DeadItem{Offset: int64(o.Offset), DeadLetterID: uint64(part.ID),
			DeadLetterOffset: int64(b.BaseOffset)}}
	if from, ok := p.originOf(b); ok && o.Offset >= from.Low && !p.isRemoved(ctx, &from, b) {
		r.Item.ID, r.Gone = uint64(from.ID), !p.group.Spec.Matches(from.Topic)
	}
	p.add(r, b.Records)
}

// isRemoved reports whether the original of a dead letter was compacted away, or has expired and was erased.
func (p *deadLetterPage) isRemoved(ctx context.Context, part *state.Partition, letter *batch.Batch) bool {
	if !mayBeRemoved(part, letter) {
		return false
	}
	_, _, err := p.recordAt(ctx, part.ID, letter.Origin.Offset)
	return errors.Is(err, group.ErrCompacted)
}

// mayBeRemoved reports whether only a read tells if the original of a dead letter still exists.
func mayBeRemoved(part *state.Partition, letter *batch.Batch) bool {
	var r batch.Record
	records := batch.Records(letter.Records)
	at := letter.Origin.Offset

	return at < part.RemovedBelow || part.Tier.IsLost(at) || !records.Next(&r) || r.TTL > 0
}

// prefetchMax is how many partitions a page looks ahead.
const prefetchMax = 64

// upcoming yields records of other partitions that the page is likely to read next.
func (p *deadLetterPage) upcoming(yield func(topic.PartitionID, topic.Offset) bool) {
	var letter batch.Batch
	for rest, err := batch.Parse(p.letters, &letter); err == nil; rest, err = batch.Parse(rest, &letter) {
		from, ok := p.originOf(&letter)
		if ok && mayBeRemoved(&from, &letter) && !yield(from.ID, letter.Origin.Offset) {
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
func (p *deadLetterPage) originOf(letter *batch.Batch) (state.Partition, bool) {
	o := letter.Origin
	if o == nil {
		return state.Partition{}, false
	}

	t, ok := p.view.Topic(topic.Name(o.Topic))
	if !ok || t.CreatedMs > o.TimeMs || int(o.Partition) >= len(t.Partitions) {
		return state.Partition{}, false
	}

	return p.view.Partition(t.Partitions[o.Partition])
}

// recordAt is group.RecordReader.At that waits for the bucket.
func (p *deadLetterPage) recordAt(ctx context.Context, id topic.PartitionID, at topic.Offset) (b *batch.Batch,
	raw []byte, err error) {
	err = tier.Await(ctx, func() error {
		if !p.memory.Acquire(p.caller.Context()) {
			return apierror.ErrShutdown
		}

		b, raw, err = p.records.At(id, at)
		if tier.AsPending(err) != nil {
			p.memory.Release()
			p.node.Store.Prefetch(p.records.By, p.upcoming)
		}
		return err
	})
	return b, raw, err
}

func (p *deadLetterPage) add(r *protocol.DeadRecord, raw []byte) {
	if p.bodies {
		r.Encoded = slices.Clone(raw)
	}
	p.bytes += len(r.Encoded) + len(r.Reason) + len(r.Publisher) + len(r.Topic) + len(r.DeadLetterTopic) + 320
	p.answer.Records = append(p.answer.Records, *r)
}

func (p *deadLetterPage) full() bool {
	return len(p.answer.Records) >= p.most || p.bytes >= p.bytesMax || p.records.BytesRead() >= deadOriginalsBytes
}

// refuse ends the page before a record that cannot be read. Only a page that begins there fails.
func (p *deadLetterPage) refuse(id topic.PartitionID, at topic.Offset, fail *apierror.Error) (bool, *apierror.Error) {
	if len(p.answer.Records) > 0 {
		return p.stop(id, at), nil
	}
	return false, fail
}

// stop says where the next page begins.
func (p *deadLetterPage) stop(id topic.PartitionID, at topic.Offset) bool {
	p.answer.More = true
	p.answer.ID = uint64(id)
	p.answer.Offset = int64(at)
	return true
}
