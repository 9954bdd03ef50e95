package session

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Publish appends batches to their partitions, and answers when they are committed. It waits while the caller has too
// many bytes without an answer; an error ends the connection. m and its records may be reused when it returns.
func (c *Caller) Publish(id uint64, m *protocol.Publish) error {
	if len(m.Batches) == 1 && m.Batches[0].Incarnation == protocol.IncarnationWelcomed {
		// The client sent this batch before it had read WELCOME, so it could not choose the partition. Both sides derive the
		// partition from WELCOME, and so agree even if the topic has changed since.
		b := &m.Batches[0]
		partition, ok := c.Welcomed.Route(b.Partition)
		if !ok {
			c.Answer(id, nil, apierror.Rejected(protocol.CodeNotFound,
				"the topic that the WELCOME frame described has no such partition; request its description again"))
			return nil
		}
		b.Incarnation = c.Welcomed.Incarnation
		b.Partition = partition
	}

	size, saved, recordBytes := publishSize(m)
	p := &publication{caller: c}
	return p.propose(id, m, size+saved, recordBytes, func(auth cluster.AuthVersion) ([]byte, *apierror.Error) {
		cmd, fail := p.check(auth, m)
		if fail != nil || len(cmd.Batches) == 0 {
			return nil, fail
		}
		return state.AppendPublish(make([]byte, 0, size+len(cmd.Principal)), &cmd), nil
	}, p.answer)
}

// publishSize returns three sizes in bytes. size is the upper bound of the encoded command without its principal, and
// saved is what compression has saved; their sum counts against window and budget. recordBytes is the size of the
// unpacked records, which counts against the quota.
func publishSize(m *protocol.Publish) (size, saved, recordBytes int) {
	size = state.PublishOverheadBytes
	for i := range m.Batches {
		size += state.BatchOverheadBytes + len(m.Batches[i].Topic) + len(m.Batches[i].Records)
		unpacked := batch.UnpackedLen(m.Batches[i].Records)
		saved = saved + unpacked - len(m.Batches[i].Records)
		recordBytes += unpacked
	}
	return size, saved, recordBytes
}

// publication is a publish between its checks and its answer.
type publication struct {
	caller  *Caller
	targets targets       // one for each batch; those without an error are in the command
	counts  []recordCount // one for each batch of the command

	transactionID topic.Name // Empty unless the records belong to a Kafka transaction.
	imported      topic.Name // The name that an import has reserved. Its publication has no targets.

	// These are for the limits of queues; see admit.
	producer, key [16]byte            // what identifies a repeat; each may be zero
	isWhole       bool                // Several batches may be for one partition, and all or none are stored.
	isScheduled   bool                // The record is appended to the schedule first.
	tickets       []backlog.Ticket    // one for each admitted batch of a queue with limits
	admitted      []topic.PartitionID // the partition of each ticket
}

// recordCount is the size of a batch, for the metrics.
type recordCount struct{ records, bytes int }

func (c recordCount) countPublished(m *Metrics) {
	m.Published.Add(float64(c.records))
	m.PublishedBytes.Add(float64(c.bytes))
}

// check returns the command for the batches that pass all checks. It also creates missing topics that an auto_create
// rule covers, and waits for them. Each batch has an entry in p.targets, which keeps its topic or its own error. A
// returned error refuses all batches.
func (p *publication) check(auth cluster.AuthVersion, m *protocol.Publish) (cmd producerstate.Publish,
	fail *apierror.Error) {
	c := p.caller
	if fail := checkPublishSize(c.Node, m); fail != nil {
		return cmd, fail
	}

	p.producer = m.Producer
	p.targets = targetsOf(c.Node.Replica.View(), m.Batches)
	p.counts = make([]recordCount, 0, len(m.Batches))
	cmd = producerstate.Publish{Producer: m.Producer, Atomic: m.Atomic,
		Batches: make([]producerstate.PublishBatch, 0, len(m.Batches))}
	cmd.Principal = string(c.Peer.Principal)
	cmd.SPKI = c.Peer.SPKI

	// Each step skips the targets that have failed. Rights come first, so that a denied caller learns nothing else, and
	// no topic is created for a batch that is denied or finds the disk full.
	cmd.PolicyVersion = p.targets.find(c, Publishing)
	if err := c.Node.Replica.CheckSpace(); err != nil {
		p.targets.failRest(apierror.New(protocol.CodeFull, err.Error()))
	}
	if fail := p.targets.refuseDeleted(c, m.Batches); fail != nil {
		return cmd, fail
	}
	if fail := p.targets.createMissing(c, auth); fail != nil {
		return cmd, fail
	}

	for i := range p.targets {
		t := &p.targets[i]
		if t.fail != nil {
			continue
		}

		var b producerstate.PublishBatch
		b, t.fail = checkBatch(c.Node, t.topic, &m.Batches[i])
		if t.fail == nil {
			t.fail = checkBlob(t.topic, &c.Node.Limits, b.Records)
		}
		if t.fail != nil {
			t.fail = nameRefusedRecords(c.Node, t.topic, &m.Batches[i], t.fail)
			continue
		}

		// This check comes last, because it counts the batch against the limits.
		t.fail = p.admit(t.topic, &b, len(b.Records))
		if t.fail != nil {
			continue
		}

		c.auditWrite(t.topic)
		cmd.Batches = append(cmd.Batches, b)
		p.counts = append(p.counts, recordCount{int(b.Info.Count), len(b.Records)})
	}

	// An atomic publish fails as a whole. So does a single batch, which needs no list of outcomes.
	if m.Atomic || len(m.Batches) == 1 {
		return cmd, p.targets.firstError()
	}
	return cmd, nil
}

// checkPublishSize checks the limits that apply to all batches together, unpacked.
func checkPublishSize(n *Node, m *protocol.Publish) *apierror.Error {
	switch {
	case len(m.Batches) == 0:
		return apierror.Invalid("a publish needs at least one batch")
	case m.Atomic && len(m.Batches) > protocol.AtomicBatchesMax:
		return apierror.From(n.Logger, &batch.LimitError{What: "batches of an atomic publish", Got: len(m.Batches),
			Max: protocol.AtomicBatchesMax})
	}

	bytes := 0
	maxBytes := n.Limits.FrameBytes()
	if m.Atomic {
		maxBytes = n.Limits.atomicBytes()
	}

	for i := range m.Batches {
		bytes += batch.UnpackedLen(m.Batches[i].Records)
	}

	if bytes > maxBytes {
		return apierror.From(n.Logger, &batch.LimitError{What: "batch bytes", Got: bytes, Max: maxBytes})
	}
	return nil
}

// checkBatch finds the partition of a batch, validates its records, and returns the batch for the command.
func checkBatch(n *Node, t *topicstate.Topic, m *protocol.PublishBatch) (b producerstate.PublishBatch,
	fail *apierror.Error) {
	switch {
	case m.Incarnation != 0 && topic.Incarnation(m.Incarnation) != t.Incarnation:
		return b, apierror.New(protocol.CodeRecreated,
			"topic "+m.Topic+" was deleted and created again; request its description again")
	case uint64(m.Partition) >= uint64(len(t.Partitions)):
		return b, apierror.New(protocol.CodeNotFound,
			"topic "+m.Topic+" has no such partition; request its description again")
	case m.Expects && m.Expect < 0:
		return b, apierror.Invalid("the batch expects offset %d, but offsets start at 0", m.Expect)
	}

	records, info, err := batch.ScanLenient(m.Records, n.batchLimits(t))
	if err != nil {
		return b, apierror.From(n.Logger, err)
	}
	if fail := cmp.Or(checkCompacted(t, info), n.checkTTL(info)); fail != nil {
		return b, fail
	}
	if info.Count != m.Count {
		return b, apierror.Invalid("the batch has %d records, but the frame says %d", info.Count, m.Count)
	}

	return producerstate.PublishBatch{Partition: t.Partitions[m.Partition], Incarnation: t.Incarnation, Epoch: m.Epoch,
		Sequence: m.Sequence, Acked: m.Acked, Expects: m.Expects, Expect: topic.Offset(m.Expect), Info: info,
		Records: records}, nil
}

// answer makes the answer to a publish. It merges the results of the command with the errors of the batches that check
// has refused. fail is the error of the command as a whole.
func (p *publication) answer(r *apply.Result, index uint64, fail *apierror.Error) (protocol.Message, *apierror.Error) {
	if fail == nil && len(r.Batches) != len(p.counts) {
		fail = apierror.From(p.caller.Node.Logger, fmt.Errorf("%d results for %d batches", len(r.Batches), len(p.counts)))
		fail = fail.WithOutcome(protocol.OutcomeUnknown)
	}

	if fail != nil {
		fail = fail.WithPart(r.FailedBatch, r.Offset)

		// If all batches were in the command, one error says it all. Otherwise the refused ones keep their own errors.
		if len(p.counts) == len(p.targets) {
			return nil, fail
		}
		p.targets.failRest(fail)
	}

	// i counts the batches of the request, and next counts those of the command, which lacks the refused ones.
	m := &protocol.Published{Applied: index, Batches: make([]protocol.PublishedBatch, len(p.targets))}
	var sum recordCount
	for i, next := 0, 0; i < len(p.targets); i++ {
		t := &p.targets[i]
		if t.fail != nil {
			continue
		}

		if b := &r.Batches[next]; b.Status.Done() {
			m.Batches[i] = protocol.PublishedBatch{Incarnation: uint64(t.topic.Incarnation), Offset: int64(b.Offset),
				TimeMs: b.TimeMs, Duplicate: b.Status == apply.StatusDuplicate}
			sum.records += p.counts[next].records
			sum.bytes += p.counts[next].bytes
		} else {
			t.fail = apierror.FromResult(&apply.Result{Status: b.Status, Text: b.Text}).WithPart(uint32(i), b.Offset)
		}

		next++
	}

	sum.countPublished(p.caller.Node.Metrics)
	m.Errors = p.targets.errors(p.caller)

	// The request counts as one failure. Otherwise a second batch would let a client fail as often as it likes.
	if slices.ContainsFunc(p.targets, func(t target) bool { return t.fail != nil && isChargeable(t.fail) }) {
		p.caller.chargeFailure()
	}

	return m, nil
}

// propose is the common path of native and HTTPS publishes. It waits for the rate limits and the window, submits the
// command, and has the client answered when that is committed. It runs in the goroutine that reads requests, so the
// publishes of a connection keep their order, and it does not wait for the commit. An error ends the connection.
//
// command checks the request and encodes it, or returns nil if nothing is left to propose. answer converts the outcome
// for the client. size is reserved in the window, and recordBytes counts against the quota.
func (p *publication) propose(id uint64, m *protocol.Publish, size, recordBytes int,
	command func(cluster.AuthVersion) ([]byte, *apierror.Error),
	answer func(*apply.Result, uint64, *apierror.Error) (protocol.Message, *apierror.Error)) error {
	c := p.caller

	// A topic has a publish limit while its compaction or tiering is behind.
	for i := range m.Batches {
		if b := &m.Batches[i]; c.Node.Store.Scheduler().PublishLimit(b.Topic) > 0 {
			bytes := min(batch.UnpackedLen(b.Records), c.Node.Limits.FrameBytes())
			if err := c.PaceBacklog(topic.Name(b.Topic), bytes); err != nil {
				return err
			}
		}
	}

	// The size is only what the client claims. More than a frame will be refused, so it is not charged.
	if err := c.PacePublish(min(recordBytes, c.Node.Limits.FrameBytes())); err != nil {
		return err
	}

	size += len(c.Peer.Principal)
	if err := c.window.acquire(c.ctx, size); errors.Is(err, ErrBudget) {
		c.Answer(id, nil, overBudget(c))
		return nil
	} else if err != nil {
		return err
	}

	// Check the rights only now, because the policy may have changed during the waits. command may create a topic, which
	// fails with CodeStale if the leader has a newer policy or revocation list. This node has caught up by then, so
	// another try can succeed.
	authVersion := c.Node.Authority.Version()
	cmd, fail := command(authVersion)
	for tries := 1; fail != nil && fail.Code() == protocol.CodeStale && tries < StaleTries; tries++ {
		authVersion = c.Node.Authority.Version()
		cmd, fail = command(authVersion)
	}

	if fail != nil {
		p.endTickets(0)
		c.window.release(size)
		c.Answer(id, nil, fail.WithOutcome(protocol.OutcomeRejected))
		return nil
	}

	done := func(r apply.Result, index uint64, err error) {
		p.endTickets(index)
		c.window.release(size)
		fail := apierror.FromResult(&r)
		if err != nil {
			fail = apierror.From(c.Node.Logger, err)
		}

		m, fail := answer(&r, index, fail)
		c.Answer(id, m, fail)
	}
	if cmd == nil {
		done(apply.Result{}, 0, nil)
	} else {
		c.Node.Replica.SubmitRechecked(authVersion, p.recheck, nil, cmd, done)
	}
	return nil
}

// overBudget is the answer to a publish that got ErrBudget.
func overBudget(c *Caller) *apierror.Error { return noMemory(c, "publishes without a response") }
