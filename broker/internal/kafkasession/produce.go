package kafkasession

import (
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ProduceBatch is a batch of a Kafka producer; see state.Produce.
type ProduceBatch struct {
	Topic     string
	Partition uint32
	Producer  [16]byte // zero = repeats are not recognised
	Epoch     uint64
	Sequence  uint64
	Oldest    bool
	Compress  bool // store the records compressed, if that pays off

	Transaction *Transaction // nil = none
	Adds        bool         // the partition joins it

	// Convert returns the records as plain blobs of at most BytesMax bytes together. It is called once the caller has
	// the right to publish, and these bytes fit its budget. If they are too few, it may be called again with more.
	Convert  func(limits batch.Limits, compacted bool) ([]protocol.PlainBatch, error)
	BytesMax int // at most Limits.ProduceBytes
	Received int // its bytes in the request
	Request  *Unpacked

	unpacked int // by the last call of Convert; BytesMax if that failed
}

// Produced says where a ProduceBatch is stored, or why it is not.
type Produced struct {
	Offset topic.Offset
	Fail   *apierror.Error

	AppendMs int64 // -1 unless the topic has the setting append_time
}

// Produce is Caller.Publish for a Kafka producer. It calls done once, from any goroutine; done must not block.
func Produce(a *session.Access, b *ProduceBatch, done func(Produced)) {
	c, right := session.CallerOf(a)
	answer := func(p Produced) {
		if p.Fail != nil {
			c.CountFailure(p.Fail)
		}
		done(p)
	}
	if fail := produce(c, right, b, answer); fail != nil {
		answer(Produced{Fail: fail.WithOutcome(protocol.OutcomeRejected)})
	}
}

// produce either returns an error or proposes the batch.
func produce(c *session.Caller, r session.Right, b *ProduceBatch, done func(Produced)) *apierror.Error {
	if c.PaceBacklog(topic.Name(b.Topic), b.Received) != nil { // first, so that other topics do not wait behind it
		return apierror.ErrShutdown
	}

	if b.Compress && c.HasPublishQuota() { // else all that wait with their small sizes would pass at once
		if c.Account.Unpacking.Acquire(c.Context(), 1) != nil {
			return apierror.ErrShutdown
		}
		defer c.Account.Unpacking.Release(1)
	}

	if c.PacePublish(b.Received) != nil {
		return apierror.ErrShutdown
	}
	defer b.chargeUnpacked(c)

	if !b.Compress {
		return b.propose(c, r, done)
	}
	if fail := b.Request.admit(c); fail != nil {
		return fail
	}

	most := b.BytesMax
	b.BytesMax = min(most, 4*min(c.Node.Limits.BatchBytes,
		session.UsualBatchBytes)) // mostly enough, and it leaves room in the window
	fail := b.propose(c, r, done)
	if fail != nil && fail.Code() == protocol.CodeTooLarge && b.unpacked == b.BytesMax && b.BytesMax < most {
		b.BytesMax = most
		return b.propose(c, r, done)
	}
	return fail
}

// propose reserves BytesMax, and either returns an error or proposes the batch.
func (b *ProduceBatch) propose(c *session.Caller, r session.Right, done func(Produced)) *apierror.Error {
	n, j := c.Node, c.Node.Authority.Version()
	overhead := state.ProduceOverheadBytes + state.PublishOverheadBytes + len(c.Peer.Principal)

	var transactionID topic.Name
	if b.Transaction != nil {
		transactionID = b.Transaction.ref.ID
	}
	p := c.NewTopicPublish(transactionID)
	if fail := p.Reserve(overhead + b.BytesMax); fail != nil {
		return fail
	}

	cmd, fail := b.check(c, p, r, j)
	for tries := 1; fail != nil && fail.Code() == protocol.CodeStale && tries < session.StaleTries; tries++ { // in auto_create
		j = n.Authority.Version()
		cmd, fail = b.check(c, p, r, j)
	}

	if fail != nil {
		p.Release(overhead + b.BytesMax)
		return fail
	}

	encoded, count := b.encode(n.Compressors, &cmd, overhead)
	p.Release(b.BytesMax - count.bytes)
	n.Replica.SubmitRechecked(j, p.Recheck, encoded, func(r state.Result, _ uint64, err error) {
		p.Release(overhead + count.bytes)
		fail := apierror.FromResult(&r)
		if err != nil {
			fail = apierror.From(n.Logger, err)
		} else if fail == nil {
			n.Metrics.Published.Add(float64(count.records))
			n.Metrics.PublishedBytes.Add(float64(count.bytes))
		}

		if t := n.Replica.View().TopicByIncarnation(r.Incarnation); t == nil || !t.Spec.AppendTime {
			r.TimeMs = -1
		}
		done(Produced{r.Offset, fail, r.TimeMs})
	})

	return nil
}

// check makes the checks of a publish, and returns the command.
func (b *ProduceBatch) check(c *session.Caller, p *session.TopicPublish, r session.Right,
	auth cluster.AuthVersion) (cmd state.Publish, fail *apierror.Error) {
	if c.Context().Err() != nil { // a revocation ends the session, also in the middle of a request
		return cmd, apierror.ErrShutdown
	}
	if !c.Node.Authority.Valid() {
		return cmd, authz.ErrNoQuorum
	}

	cmd = state.Publish{Producer: b.Producer, Principal: string(c.Peer.Principal), SPKI: c.Peer.SPKI}
	cmd.PolicyVersion, fail = p.Resolve(topic.Name(b.Topic), r, auth, b.Received)
	if fail != nil {
		return cmd, fail
	}

	blobs, err := b.Convert(p.Limits())
	b.unpacked = 0
	if err != nil {
		if b.Compress { // it is unknown how far it got
			b.unpacked = b.BytesMax
		}
		return cmd, apierror.From(c.Node.Logger, err)
	}

	for _, blob := range blobs {
		b.unpacked += len(blob.Records)
	}

	header := protocol.PublishBatch{Topic: b.Topic, Partition: b.Partition, Epoch: b.Epoch, Sequence: b.Sequence}
	cmd.Batches, fail = p.CheckBlobs(header, blobs)
	return cmd, fail
}

// recordCount is a number of records and their size.
type recordCount struct{ records, bytes int }

// encode returns the encoded command, and the size of its plain records.
func (b *ProduceBatch) encode(c session.Compressors, cmd *state.Publish, overhead int) (_ []byte, count recordCount) {
	var compressing sync.WaitGroup // it is most of the work of a connection, so it gets the other cores
	for i := range cmd.Batches {
		part := &cmd.Batches[i]
		count.records += int(part.Info.Count)
		count.bytes += len(part.Records)
		if compress := func() { part.Records, _ = c.Compress(part.Records) }; b.Compress && i < len(cmd.Batches)-1 {
			compressing.Go(compress)
		} else if b.Compress {
			compress()
		}
	}

	compressing.Wait()
	size := overhead
	for i := range cmd.Batches {
		size += state.BatchOverheadBytes + len(cmd.Batches[i].Records)
	}

	whole := state.Produce{Oldest: b.Oldest, Adds: b.Adds, Publish: *cmd}
	if b.Transaction != nil {
		whole.Transaction = &b.Transaction.ref
		size += whole.Transaction.Bytes()
	}
	return state.AppendProduce(make([]byte, 0, size), &whole), count
}
