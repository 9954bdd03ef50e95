package session

import (
	"cmp"
	"errors"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TopicPublish offers the steps of Caller.Publish one by one, for a publish to a single topic. Package kafkasession
// needs that, because it converts the records between the steps, and submits a command of its own.
type TopicPublish struct{ publication publication }

// NewTopicPublish begins a publish. transactionID is empty unless the records belong to a transaction.
func (c *Caller) NewTopicPublish(transactionID topic.Name) *TopicPublish {
	return &TopicPublish{publication{caller: c, transactionID: transactionID}}
}

// Reserve waits until the bytes fit the window of the connection and the budget of its identity.
func (p *TopicPublish) Reserve(bytes int) *apierror.Error {
	c := p.publication.caller
	switch err := c.window.acquire(c.ctx, bytes); {
	case errors.Is(err, ErrBudget):
		return overBudget(c)
	case err != nil:
		return apierror.ErrShutdown
	}
	return nil
}

// Release frees some or all of the reserved bytes.
func (p *TopicPublish) Release(bytes int) { p.publication.caller.window.release(bytes) }

// Resolve makes the checks that need no records, and creates the topic if an auto_create rule covers it. receivedBytes
// is the size of the batch in the request. Resolve returns the version of the policy that has decided on the right.
func (p *TopicPublish) Resolve(name topic.Name, right Right, auth cluster.AuthVersion,
	receivedBytes int) (policyVersion uint64, _ *apierror.Error) {
	c := p.publication.caller
	ts := targets{{name: name}}
	p.publication.targets = ts

	policyVersion = ts.find(c, right)
	if err := c.Node.Replica.CheckSpace(); err != nil {
		ts.failRest(apierror.New(protocol.CodeFull, err.Error()))
	}
	if fail := cmp.Or(ts.createMissing(c, auth), ts.firstError()); fail != nil {
		return policyVersion, fail
	}

	return policyVersion, checkMessageBytes(ts[0].topic, "batch", receivedBytes)
}

// Limits returns the limits for the records of the resolved topic, and whether the topic is compacted.
func (p *TopicPublish) Limits() (_ batch.Limits, compacted bool) {
	t := p.publication.targets[0].topic
	return p.publication.caller.Node.batchLimits(t), t.Spec.Compact
}

// CheckBlobs checks records for the resolved topic, and returns one batch of the command for each blob. header has the
// fields that all batches share. If all blobs pass, the write is audited, and the caller must call End.
func (p *TopicPublish) CheckBlobs(producer [16]byte, header protocol.PublishBatch, blobs []protocol.PlainBatch) (
	batches []producerstate.PublishBatch, fail *apierror.Error) {
	c := p.publication.caller
	t := p.publication.targets[0].topic

	batches = make([]producerstate.PublishBatch, len(blobs))
	for i, blob := range blobs {
		header.Count, header.Records = blob.Count, blob.Records
		batches[i], fail = checkBatch(c.Node, t, &header)
		if fail != nil {
			return nil, fail
		}
	}

	// The client has sent one batch, so the limits take or refuse the blobs together.
	whole := batches[0]
	bytes := len(whole.Records)
	for i := 1; i < len(batches); i++ {
		whole.Info.Count += batches[i].Info.Count
		bytes += len(batches[i].Records)
	}

	p.publication.producer = producer
	if fail := p.publication.admit(t, &whole, bytes); fail != nil {
		return nil, fail
	}

	c.auditWrite(t)
	return batches, nil
}

// End says that the publish has its outcome. index is that of its Raft entry, or 0 if it has none.
func (p *TopicPublish) End(index uint64) { p.publication.endTickets(index) }

// Recheck is the cluster.Recheck of the publish.
func (p *TopicPublish) Recheck() (cluster.AuthVersion, bool) { return p.publication.recheck() }
