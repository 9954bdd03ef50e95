package kafkasession

import (
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ProduceBatch is a batch of a Kafka producer; see producerstate.Produce.
type ProduceBatch struct {
	Topic     string
	Partition uint32
	Producer  [16]byte // If it is zero, duplicates are not detected.
	Epoch     uint64
	Sequence  uint64
	Oldest    bool
	Compress  bool // The batch arrived compressed. Store it compressed, if that pays off.

	Transaction *Transaction // It is nil outside a transaction.
	Adds        bool         // The batch also adds its partition to the transaction.

	// Convert returns the records as plain blobs of at most BytesMax bytes together. It is called once the caller has
	// the right to publish, and these bytes fit its budget. If they are too few, it may be called again with more. Unless
	// kept is nil, there is one blob, and kept is stored in its place.
	Convert  func(ConvertOptions) (blobs []protocol.PlainBatch, kept []byte, err error)
	BytesMax int             // at most Limits.ProduceBytes
	Received int             // the size of the batch in the request
	Request  *ProduceRequest // shared by all batches of the request

	// Repack compresses a blob in place with the producer's codec, or returns nil. It is called concurrently.
	Repack func(blob []byte) []byte

	unpacked int    // The bytes that Convert last returned, or BytesMax if it failed on a compressed batch.
	kept     []byte // from the last Convert
}

// ConvertOptions are what the topic and the cluster require of converted records.
type ConvertOptions struct {
	Limits     batch.Limits
	Compacted  bool // Every record needs a key.
	KeepsCodec bool // A batch may be stored in its producer's codec.
}

// ProduceRequest is what the batches of one request share.
type ProduceRequest struct {
	Order *RetryOrder // that of the connection

	unpacked excess
	caughtUp bool // This node has applied everything that was acknowledged before the request.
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

// IsFenced reports whether this node may have been frozen or cut off since the caller connected.
// Produce then refuses all batches of the connection, unless the node leads.
func IsFenced(a *session.Access) bool {
	c, _ := session.CallerOf(a)
	return c.Node.Replica.Leadership().IsFenced(c.Fence)
}

// produce waits for the rate limits, and proposes the batch. It either returns an error or has done called.
func produce(c *session.Caller, right session.Right, b *ProduceBatch, done func(Produced)) *apierror.Error {
	// PaceBacklog slows the client down while the topic's compaction or tiering is behind. It comes before the identity's
	// Unpacking semaphore, so that batches for other topics do not wait behind this one.
	if c.PaceBacklog(topic.Name(b.Topic), b.Received) != nil {
		return apierror.ErrShutdown
	}

	// The quota learns the true size of a compressed batch only after unpacking. So such batches pass one at a time.
	// Otherwise all that are waiting would pass at once, on their small compressed sizes.
	if b.Compress && c.HasPublishQuota() {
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
		return b.propose(c, right, done)
	}

	// admit limits the work of unpacking: it waits for the identity's rate, and refuses the batch if earlier ones of the
	// request have grown too much.
	if fail := b.Request.unpacked.admit(c); fail != nil {
		return fail
	}

	// The unpacked size is unknown, and reserving the maximum would fill the window. So try a reservation that is mostly
	// enough, and repeat with the maximum if the records have outgrown it.
	maxBytes := b.BytesMax
	b.BytesMax = min(maxBytes, 4*min(c.Node.Limits.BatchBytes, session.UsualBatchBytes))
	fail := b.propose(c, right, done)
	outgrown := fail != nil && fail.Code() == protocol.CodeTooLarge && b.unpacked == b.BytesMax
	if outgrown && b.BytesMax < maxBytes {
		b.BytesMax = maxBytes
		return b.propose(c, right, done)
	}
	return fail
}

// propose reserves BytesMax, converts and checks the batch, and submits it. It either returns an error or has done
// called with the outcome.
func (b *ProduceBatch) propose(c *session.Caller, right session.Right, done func(Produced)) *apierror.Error {
	n := c.Node
	auth := n.Authority.Version()
	overhead := state.ProduceOverheadBytes + state.PublishOverheadBytes + len(c.Peer.Principal)

	var transactionID topic.Name
	if b.Transaction != nil {
		transactionID = b.Transaction.ref.ID
	}
	p := c.NewTopicPublish(transactionID)
	if fail := p.Reserve(overhead + b.BytesMax); fail != nil {
		return fail
	}

	// check may create the topic. That fails with CodeStale if the leader has a newer policy or revocation list. This node
	// has caught up by then, so another try can succeed.
	cmd, fail := b.check(c, p, right, auth)
	for tries := 1; fail != nil && fail.Code() == protocol.CodeStale && tries < session.StaleTries; tries++ {
		auth = n.Authority.Version()
		cmd, fail = b.check(c, p, right, auth)
	}

	var newWindows int
	if fail == nil {
		newWindows, fail = b.reserveWindow(c, &cmd)
	}

	if fail != nil {
		p.End(0)
		p.Release(overhead + b.BytesMax)
		return fail
	}

	// Now the size is known. Free the unused part of the reservation at once, and the rest with the answer.
	encoded, count := b.encode(n, &cmd, overhead)
	p.Release(b.BytesMax - count.bytes)

	// Kafka's programs rely on a node that they have left storing nothing more, so the batch has the connection's fence.
	n.Replica.SubmitRechecked(auth, p.Recheck, &c.Fence, encoded, func(r apply.Result, index uint64, err error) {
		p.End(index)
		p.Release(overhead + count.bytes)
		c.Account.NewWindows.Release(newWindows)

		fail := apierror.FromResult(&r)
		if err != nil {
			fail = apierror.From(n.Logger, err)
		} else if r.Limit == apply.LimitKafkaProducers {
			// Time makes room, so the error must be one that clients retry.
			fail = apierror.Rejected(protocol.CodeOverloaded, r.Text).WithLimit(r.Limit)
		} else if fail == nil {
			n.Metrics.Published.Add(float64(count.records))
			n.Metrics.PublishedBytes.Add(float64(count.bytes))
		}

		// In Kafka's protocol, -1 says that the records keep the producer's timestamps.
		if t := n.Replica.View().TopicByIncarnation(r.Incarnation); t == nil || !t.Spec.AppendTime {
			r.TimeMs = -1
		}
		done(Produced{r.Offset, fail, r.TimeMs})
	})

	return nil
}

// check makes the checks of a publish, converts the records, and returns the command. The right is checked first, so
// that a denied caller cannot make the node unpack anything.
func (b *ProduceBatch) check(c *session.Caller, p *session.TopicPublish, right session.Right,
	auth cluster.AuthVersion) (cmd producerstate.Publish, fail *apierror.Error) {
	if c.Context().Err() != nil { // A revocation ends the session, even between the batches of one request.
		return cmd, apierror.ErrShutdown
	}
	if !c.Node.Authority.Valid() {
		return cmd, authz.ErrNoQuorum
	}

	cmd = producerstate.Publish{Producer: b.Producer, Principal: string(c.Peer.Principal), SPKI: c.Peer.SPKI}
	cmd.PolicyVersion, fail = p.Resolve(topic.Name(b.Topic), right, auth, b.Received)
	if fail != nil {
		return cmd, fail
	}

	options := ConvertOptions{KeepsCodec: keepsCodecs(c.Node)}
	options.Limits, options.Compacted = p.Limits()
	blobs, kept, err := b.Convert(options)
	b.kept = kept
	b.unpacked = 0
	if err != nil {
		if b.Compress { // It is unknown how much was unpacked, so charge the maximum.
			b.unpacked = b.BytesMax
		}
		return cmd, apierror.From(c.Node.Logger, err)
	}

	for _, blob := range blobs {
		b.unpacked += len(blob.Records)
	}

	header := protocol.PublishBatch{Topic: b.Topic, Partition: b.Partition, Epoch: b.Epoch, Sequence: b.Sequence}
	fail = b.Request.Order.admit(b, blobs, func() (fail *apierror.Error) {
		cmd.Batches, fail = p.CheckBlobs(b.Producer, header, blobs)
		return fail
	})
	return cmd, fail
}

// recordCount is a number of records and their size.
type recordCount struct{ records, bytes int }

// encode returns the encoded command, and the size of its plain records.
func (b *ProduceBatch) encode(n *session.Node, cmd *producerstate.Publish, overhead int) (_ []byte, count recordCount) {
	// Compression is most of the work of a connection, so it is spread over the cores. This goroutine takes the last blob
	// itself, so a single blob needs no other goroutine.
	var compressing sync.WaitGroup
	for i := range cmd.Batches {
		part := &cmd.Batches[i]
		count.records += int(part.Info.Count)
		count.bytes += len(part.Records)

		compress := func() { part.Records = b.compress(n, part.Records) }
		switch {
		case b.kept != nil:
			part.Records = b.kept
		case b.Compress && i < len(cmd.Batches)-1:
			compressing.Go(compress)
		case b.Compress:
			compress()
		}
	}
	compressing.Wait()

	size := overhead
	for i := range cmd.Batches {
		size += state.BatchOverheadBytes + len(cmd.Batches[i].Records)
	}

	whole := producerstate.Produce{Oldest: b.Oldest, Adds: b.Adds, Publish: *cmd}
	if b.Transaction != nil {
		whole.Transaction = &b.Transaction.ref
		size += whole.Transaction.Bytes()
	}
	return state.AppendProduce(make([]byte, 0, size), &whole), count
}

// compress overwrites a converted blob with its stored form. That has the producer's codec where it can.
func (b *ProduceBatch) compress(n *session.Node, blob []byte) []byte {
	if keepsCodecs(n) {
		if stored := b.Repack(blob); stored != nil {
			return stored
		}
	}

	stored, _ := n.Compressors.Compress(blob)
	return stored
}

func keepsCodecs(n *session.Node) bool { return n.Replica.View().Has(feature.KafkaCodecs) }
