package group

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// deadLetterCommandBytes limits a command with dead letters to about the size of a raft entry (docs/internals/design.md section
// 6).
const deadLetterCommandBytes = 200 << 10

// deadLetterReadBytes limits what is read for one command, so that other readers get their turn.
const deadLetterReadBytes = 16 << 20

// deadLetterRequest is a list of settlements of which some need a dead letter.
type deadLetterRequest struct {
	by      identity.Principal
	spki    [32]byte
	items   []state.Settlement // that are not proposed yet
	began   time.Time
	answers *pendingProposals
}

// deadLetterWriter copies dead records to the group's dead-letter topic, for one command.
type deadLetterWriter struct {
	options *Options
	view    *state.View
	group   *state.Group
	target  *state.Topic // nil = it is missing or compacted, or the group may not publish there: dead records are parked
	records RecordReader
}

// needsDeadLetters reports whether records must be copied for some of the items.
func (c *coordinator) needsDeadLetters(items []state.Settlement) bool {
	if !slices.ContainsFunc(items, func(s state.Settlement) bool { return s.Op == state.SettleDead }) {
		return false
	}
	g, fail := c.group(c.options.Replica.View())
	return fail == nil && g.Spec.DeadLetterTopic() != ""
}

// newDeadLetterWriter returns a writer for the group as it is now.
func (c *coordinator) newDeadLetterWriter() (*deadLetterWriter, *apierror.Error) {
	view := c.options.Replica.View()
	g, fail := c.group(view)
	if fail != nil {
		return nil, fail
	}

	w := &deadLetterWriter{options: c.options, view: view, group: g,
		records: RecordReader{Log: c.options.Store, View: view, By: g.CreatedBy}}
	// The identity that chose the topic must still have the right to publish there.
	subject := c.options.Authority.Policy().For(g.DeadLetterBy)
	t, ok := view.Topic(g.Spec.DeadLetterTopic())
	if ok && !t.Spec.Compact && subject.Decide(policy.Publish, t.Name).Allow && !view.IdentityRevoked(g.DeadLetterBy) {
		w.target = t
	}
	return w, nil
}

// queueDeadLetters has a request proposed in the background, after the earlier ones. The caller may be the reader of a
// link that many members share, which must not wait for memory or the disk. Each item has a lease, which bounds the
// queue.
func (c *coordinator) queueDeadLetters(q *deadLetterRequest) {
	c.mu.Lock()
	closed := c.closed
	if closed == nil {
		c.deadLetters = append(c.deadLetters, q)
		if len(c.deadLetters) == 1 {
			c.all.work.Go(func() { c.deadLetterLoop(q) })
		}
	}
	c.mu.Unlock()

	if closed != nil {
		q.answers.take(closed, 0)
	}
}

// deadLetterLoop proposes the queued requests, of which q is the first, until none is left.
func (c *coordinator) deadLetterLoop(q *deadLetterRequest) {
	for q != nil {
		c.proposeDeadLetters(q)

		c.mu.Lock()
		c.deadLetters = slices.Delete(c.deadLetters, 0, 1)
		q = nil
		if len(c.deadLetters) > 0 {
			q = c.deadLetters[0]
		}
		c.mu.Unlock()
	}
}

// proposeDeadLetters proposes a request in as many commands as it needs. If a record must first come from the bucket,
// the rest of the request is queued again when the download has ended.
func (c *coordinator) proposeDeadLetters(q *deadLetterRequest) {
	for len(q.items) > 0 {
		download, fail := c.proposeNextDeadLetters(q)
		if download != nil && time.Since(q.began) < tier.Patience {
			download.Then(func() { c.queueDeadLetters(q) })
			return
		}

		if fail != nil {
			// The leases go on, so the records are settled later.
			c.onProposed(q.items, fail, nil, 0)
			q.answers.take(fail, 0)
			return
		}
	}
	q.answers.take(nil, 0)
}

// proposeNextDeadLetters proposes the first items of a request as one command, and removes them from it. If it fails
// because a record is in the bucket, it also returns the download.
func (c *coordinator) proposeNextDeadLetters(q *deadLetterRequest) (*tier.Pending, *apierror.Error) {
	// The copies of the records and the encoded command take as much again as the read.
	readBytes := readbudget.ReadBytes(deadLetterCommandBytes, c.options.Replica.View().LargestBatch())
	memory, fail := c.reserveRead(2 * readBytes)
	if fail != nil {
		return nil, fail
	}

	w, fail := c.newDeadLetterWriter()
	if fail != nil {
		memory.Release()
		return nil, fail
	}

	count, copiedBytes, err := w.addressFirst(q.items)
	if count == 0 {
		memory.Release()
		c.options.Store.Prefetch(w.records.By, q.deadRecords)
		return tier.AsPending(err), apierror.From(c.options.Logger, err)
	}

	items := q.items[:count]
	q.items = q.items[count:]
	q.answers.expect()
	c.proposeOne(q.by, q.spki, items, func(fail *apierror.Error, index uint64) {
		memory.Release()
		q.answers.take(fail, index)
	})

	// From now on only the command has the records, until it is answered.
	for _, s := range items {
		if s.Op == state.SettleDead {
			s.DeadLetter.Records = nil
		}
	}
	memory.Shrink(copiedBytes)
	return nil, nil
}

// deadRecords yields the records that the request has still to copy.
func (r *deadLetterRequest) deadRecords(yield func(topic.PartitionID, topic.Offset) bool) {
	for i := range r.items {
		if s := &r.items[i]; s.Op == state.SettleDead && !yield(s.Partition, s.Offset) {
			return
		}
	}
}

// addressFirst fills in the dead letters of as many items as fit into one command. An error belongs to the next item.
func (w *deadLetterWriter) addressFirst(items []state.Settlement) (count, copiedBytes int, _ error) {
	for count < len(items) && copiedBytes < deadLetterCommandBytes && w.records.bytes < deadLetterReadBytes {
		item := &items[count]
		if item.Op == state.SettleDead {
			if err := w.address(item); err != nil {
				return count, copiedBytes, err
			}
			copiedBytes += len(item.DeadLetter.Records)
		}
		count++
	}
	return count, copiedBytes, nil
}

// pendingProposals collects the answers to the commands of one request.
type pendingProposals struct {
	done func(*apierror.Error, uint64)

	mu    sync.Mutex
	open  int             // Guarded by mu. Outstanding answers.
	err   *apierror.Error // Guarded by mu. The first one, or one with an unknown outcome.
	index uint64          // Guarded by mu. The highest one.
}

func (p *pendingProposals) expect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open++
}

func (p *pendingProposals) take(fail *apierror.Error, index uint64) {
	p.mu.Lock()
	p.index = max(p.index, index)
	p.open--
	if p.err == nil || fail != nil && fail.Outcome() == protocol.OutcomeUnknown {
		p.err = fail
	}
	last := p.open == 0
	p.mu.Unlock()
	if last {
		p.done(p.err, p.index)
	}
}

// address fills in the dead letter of a record. A record that cannot be copied is parked in its topic, unless the
// cause is a shortage or the bucket: then address returns the error.
func (w *deadLetterWriter) address(s *state.Settlement) error {
	part, ok := w.view.Partition(s.Partition)
	if w.target == nil || !ok {
		return nil
	}

	b, raw, err := w.records.At(s.Partition, s.Offset)
	switch {
	case errors.Is(err, storage.ErrTrimmed), errors.Is(err, storage.ErrClosed): // the state knows that it is gone
		return nil
	case durable.IsShortage(err), tier.AsPending(err) != nil:
		return err
	case errors.Is(err, ErrCompacted):
		return nil
	case err == nil && MovedFrom(b, part.Topic):
		return nil // dead letters are not copied again: they could go in circles, and would lose their origin
	}

	var info batch.Info
	if err == nil {
		info, err = batch.Scan(raw, batch.Limits{RecordBytes: protocol.RecordBytesMax, Records: 1, Bytes: len(raw)})
	}

	if err != nil {
		w.options.Logger.Error("a dead record is parked: it cannot be read", "group", w.group.Name, "topic", part.Topic,
			"partition", part.Index, "offset", s.Offset, "error", err)
		return nil
	}

	if _, full := w.options.Quotas.Admit(w.options.Authority.Policy(), w.target.Name, len(raw)); full {
		return nil
	}

	l := s.DeadLetter
	l.Target, l.Info, l.Records = w.partition(&part, raw), info, bytes.Clone(raw)
	l.Origin = batch.Origin{Topic: string(part.Topic), Partition: part.Index, Offset: s.Offset, TimeMs: b.TimeMs,
		Publisher: b.Publisher, SPKI: b.SPKI}
	if b.Origin != nil { // the broker itself had put it there
		l.Origin.Publisher = b.Origin.Publisher
		l.Origin.SPKI = b.Origin.SPKI
	}
	return nil
}

// MovedFrom reports whether the broker has moved a batch here from another topic.
func MovedFrom(b *batch.Batch, to topic.Name) bool {
	return b.Origin != nil && b.Origin.Topic != "" && b.Origin.Topic != string(to)
}

// partition chooses the partition by key, as clients do. Records without a key keep their order.
func (w *deadLetterWriter) partition(part *state.Partition, raw []byte) topic.PartitionID {
	var r batch.Record
	records := batch.Records(raw)
	n := uint32(len(w.target.Partitions))
	records.Next(&r)
	if r.Key != nil {
		return w.target.Partitions[topic.PartitionFor(r.Key, n)]
	}
	return w.target.Partitions[part.Index%n]
}
