package group

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// deadLetterCommandBytes limits a command with dead letters to about the size of a raft entry (docs/internals/raft.md).
const deadLetterCommandBytes = 200 << 10

// deadLetterReadBytes limits what is read for one command, so that other readers get their turn.
const deadLetterReadBytes = 16 << 20

// deadLetterRequest is a list of settlements, at least one of them for a record that needs a dead letter.
type deadLetterRequest struct {
	by      identity.Principal
	spki    [32]byte
	items   []groupstate.Settlement // the settlements that are not proposed yet
	began   time.Time
	answers *pendingProposals
}

// deadLetterWriter copies dead records to the group's dead-letter topic, for one command.
type deadLetterWriter struct {
	options *Options
	view    *state.View
	group   *groupstate.Group
	records RecordReader

	// target is the dead-letter topic. It is nil if the topic is missing or compacted, or if the group may not publish
	// there. Dead records are then parked.
	target *topicstate.Topic
}

// needsDeadLetters reports whether records must be copied for some of the items.
func (c *coordinator) needsDeadLetters(items []groupstate.Settlement) bool {
	if !slices.ContainsFunc(items, func(s groupstate.Settlement) bool { return s.Op == groupstate.SettleDead }) {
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

	target, _ := deadLetterTarget(view, c.options.Authority.Policy(), g)
	load := func(id topic.PartitionID, at topic.Offset, buf []byte) ([]byte, error) {
		stored, _, _, err := c.options.Store.Read(view, g.CreatedBy, id, at, OneBatch, buf)
		return stored, err
	}
	return &deadLetterWriter{options: c.options, view: view, group: g, target: target,
		records: RecordReader{Load: load}}, nil
}

// deadLetterTarget returns the dead-letter topic of a group. If the group cannot write to it, it says why instead.
func deadLetterTarget(view *state.View, p *policy.Policy, g *groupstate.Group) (_ *topicstate.Topic, cause string) {
	t, ok := view.Topic(g.Spec.DeadLetterTopic())
	if !ok {
		return nil, fmt.Sprintf("the topic %s does not exist", g.Spec.DeadLetterTopic())
	}
	if t.Spec.Compact {
		return nil, fmt.Sprintf("the topic %s is compacted", t.Name)
	}

	// The identities that chose the topic must still have the rights for that choice. The topic may have become a queue.
	for _, chooser := range append([]string{g.DeadLetterBy}, g.RestoredBy...) {
		subject := p.For(chooser)
		may := func(verb policy.Verb) bool { return subject.Decide(verb, t.Name).Allow }

		// The text does not say which of the two it is, because only admins may list revocations.
		hasRights := may(policy.Publish) && (!t.Spec.Queue || may(policy.Consume) || may(policy.Manage))
		if !hasRights || view.IdentityRevoked(chooser) {
			return nil, fmt.Sprintf("%s, who chose the topic %s, is revoked or has lost a permission on it", chooser, t.Name)
		}
	}

	return t, ""
}

// queueDeadLetters queues a request to be proposed in the background, after the earlier ones. The caller may be the
// reader of a link that many members share, which must not wait for memory or the disk. Each item has a lease, which
// bounds the queue.
func (c *coordinator) queueDeadLetters(request *deadLetterRequest) {
	c.mu.Lock()
	closed := c.closed
	if closed == nil {
		c.deadLetters = append(c.deadLetters, request)
		if len(c.deadLetters) == 1 {
			c.all.work.Go(func() { c.deadLetterLoop(request) })
		}
	}
	c.mu.Unlock()

	if closed != nil {
		request.answers.finish(closed, 0)
	}
}

// deadLetterLoop proposes the queued requests until none is left. request is the first in the queue.
func (c *coordinator) deadLetterLoop(request *deadLetterRequest) {
	for request != nil {
		c.proposeDeadLetters(request)

		c.mu.Lock()
		c.deadLetters = slices.Delete(c.deadLetters, 0, 1)
		request = nil
		if len(c.deadLetters) > 0 {
			request = c.deadLetters[0]
		}
		c.mu.Unlock()
	}
}

// proposeDeadLetters proposes a request in as many commands as it needs. If a record must first come from the bucket,
// the rest of the request is queued again when the download has ended.
func (c *coordinator) proposeDeadLetters(request *deadLetterRequest) {
	for len(request.items) > 0 {
		download, fail := c.proposeNextDeadLetters(request)
		if download != nil && time.Since(request.began) < tier.ReadTimeout {
			download.Then(func() { c.queueDeadLetters(request) })
			return
		}

		if fail != nil {
			// The members keep their leases, so the records are settled later or their leases expire.
			c.onProposed(request.items, fail, nil, 0)
			request.answers.finish(fail, 0)
			return
		}
	}
	request.answers.finish(nil, 0)
}

// proposeNextDeadLetters proposes the first items of a request as one command, and removes them from it. If it fails
// because a record is in the bucket, it also returns the download.
func (c *coordinator) proposeNextDeadLetters(request *deadLetterRequest) (*tier.Pending, *apierror.Error) {
	// Reserve twice the size of a read: the copies of the records and the encoded command need memory, too.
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

	// If some items are ready, they are proposed and the error is ignored: the next call starts at the failed item.
	count, copiedBytes, err := w.fillFirst(request.items)
	if count == 0 {
		memory.Release()

		// Start the downloads for the other dead records as well, instead of waiting for them one by one.
		c.options.Store.Prefetch(w.group.CreatedBy, request.deadRecords)
		return tier.AsPending(err), apierror.From(c.options.Logger, err)
	}

	items := request.items[:count]
	request.items = request.items[count:]
	request.answers.expect()
	c.proposeOne(request.by, request.spki, items, func(fail *apierror.Error, index uint64) {
		memory.Release()
		request.answers.finish(fail, index)
	})

	// The encoded command has its own copy of the records. Only that copy stays reserved until the answer comes.
	for _, s := range items {
		if s.Op == groupstate.SettleDead {
			s.DeadLetter.Records = nil
		}
	}
	memory.Shrink(copiedBytes)
	return nil, nil
}

// deadRecords yields the records that the request has still to copy.
func (r *deadLetterRequest) deadRecords(yield func(topic.PartitionID, topic.Offset) bool) {
	for i := range r.items {
		if s := &r.items[i]; s.Op == groupstate.SettleDead && !yield(s.Partition, s.Offset) {
			return
		}
	}
}

// fillFirst fills in the dead letters of as many items as fit into one command. An error is about items[count].
func (w *deadLetterWriter) fillFirst(items []groupstate.Settlement) (count, copiedBytes int, _ error) {
	for count < len(items) && copiedBytes < deadLetterCommandBytes && w.records.bytes < deadLetterReadBytes {
		item := &items[count]
		if item.Op == groupstate.SettleDead {
			if err := w.fill(item); err != nil {
				return count, copiedBytes, err
			}
			copiedBytes += len(item.DeadLetter.Records)
		}
		count++
	}
	return count, copiedBytes, nil
}

// pendingProposals collects the results of the commands of one request, and calls done after the last. It is created
// with open set to 1, for the request itself, so that done is not called while commands are still being added.
type pendingProposals struct {
	done func(*apierror.Error, uint64)

	mu    sync.Mutex
	open  int             // Guarded by mu. Outstanding answers.
	err   *apierror.Error // Guarded by mu. The first error, unless a later one has an unknown outcome.
	index uint64          // Guarded by mu. The highest log index.
}

func (p *pendingProposals) expect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open++
}

// finish records one result.
func (p *pendingProposals) finish(fail *apierror.Error, index uint64) {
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

// fill copies a dead record into s.DeadLetter. If the record cannot be copied, or the dead-letter topic is missing or
// over its storage quota, fill leaves the dead letter without a target and returns nil. That parks the record: it stays
// in its own topic, and is listed as dead. fill returns an error only if a later try can succeed: when the node is
// short of resources, or the record must first come from the bucket.
func (w *deadLetterWriter) fill(s *groupstate.Settlement) error {
	part, ok := w.view.Partition(s.Partition)
	if w.target == nil || !ok {
		return nil
	}

	b, raw, err := w.records.At(s.Partition, s.Offset)
	switch {
	case errors.Is(err, storage.ErrTrimmed), errors.Is(err, storage.ErrClosed): // The state knows that the record is gone.
		return nil
	case durable.IsShortage(err), tier.AsPending(err) != nil:
		return err
	case errors.Is(err, ErrCompacted):
		return nil
	case err == nil && b.IsDeadLetterIn(part.Topic):
		// A dead letter is not copied again: it could circle between topics, and would lose its origin.
		return nil
	}

	var info batch.Info
	if err == nil {
		info, err = batch.Scan(raw, batch.Limits{RecordBytes: protocol.RecordBytesMax, Records: 1, Bytes: len(raw)})
	}

	if err != nil {
		w.options.Logger.Error("a dead record is parked: it cannot be read, so it is not copied to the dead-letter topic; "+
			"see: waxwing storage status",
			"group", w.group.Name, "topic", part.Topic, "partition", part.Index, "offset", s.Offset, "error", err)
		return nil
	}

	if _, full := w.options.Quotas.Admit(w.options.Authority.Policy(), w.target.Name, len(raw)); full {
		return nil
	}

	deadLetter := s.DeadLetter
	deadLetter.Target = w.partition(&part, raw)
	deadLetter.Info = info
	deadLetter.Records = bytes.Clone(raw) // raw is only valid until the next read.

	// The publisher is the one that the broker has verified. The origin of a restored record is only its importer's word.
	deadLetter.Origin = batch.Origin{Topic: string(part.Topic), Partition: part.Index, Offset: s.Offset, TimeMs: b.TimeMs,
		Publisher: b.Publisher, SPKI: b.SPKI}

	return nil
}

// partition chooses the partition by key, as clients do. Records without a key keep their order.
func (w *deadLetterWriter) partition(part *topicstate.Partition, raw []byte) topic.PartitionID {
	var r batch.Record
	records := batch.Records(raw)
	n := uint32(len(w.target.Partitions))
	records.Next(&r)
	if r.Key != nil {
		return w.target.Partitions[topic.PartitionFor(r.Key, n)]
	}
	return w.target.Partitions[part.Index%n]
}
