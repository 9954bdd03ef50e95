package session

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// deliverable removes batches in which every record has expired by log time, and dead letters of topics that the client
// may not read. If nothing is left, the client still learns the next offset. The rest is in a format it knows.
func deliverable(c *Caller, p *policy.Policy, buf []byte) (left []byte, records uint32, err error) {
	left, records, err = batch.RemoveExpired(buf, c.Node.Replica.LogTimeMs(), func(from []byte) bool {
		return !p.For(string(c.Peer.Principal)).Decide(policy.Subscribe, topic.Name(from)).Allow
	})
	if err == nil {
		left, err = batch.Downgrade(left, c.BatchVersion)
	}
	if err == nil {
		return left, records, nil
	}
	if !errors.Is(err, storage.ErrCorrupt) { // the caller does not know the errors of batch
		err = fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	return left, records, err
}

// stillInForce reports whether records that were read under a policy may be sent. If not, the right to them may have
// ended since.
func (n *Node) stillInForce(p *policy.Policy) bool {
	return !n.Authority.CatchUp() && n.Authority.Policy() == p
}

// countDelivered counts records that are sent to a reader.
func (n *Node) countDelivered(cost credit) {
	n.Metrics.Delivered.Add(float64(cost.records))
	n.Metrics.DeliveredBytes.Add(float64(cost.bytes))
	n.Activity.Delivered.Add(cost.records)
}

// corrupt logs a read that met damaged data, and returns the error for the reader.
func (n *Node) corrupt(name topic.Name, partition uint32, at topic.Offset, err error) *request.Error {
	n.Logger.Error("delivery stopped: stored data is damaged", "topic", name, "partition", partition, "offset", at,
		"error", err)
	return request.New(protocol.CodeCorrupt, "stored records of "+string(name)+
		" are damaged; no record was skipped; the broker's log has the location")
}
