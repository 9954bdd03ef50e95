package manage

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// GiveUpRecords declares tiered records lost, if this node confirms that the bucket has none of them.
func GiveUpRecords(c *session.Caller, auth cluster.AuthVersion, m *protocol.TierGiveUp) (protocol.Message,
	*apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	p, fail := tieredPartition(c, m)
	if fail != nil {
		return nil, fail
	}

	lost := topic.OffsetRange{From: topic.Offset(m.First), End: topic.Offset(m.Last) + 1}
	if err := c.Node.Replica.ConfirmLoss(c.Context(), &p, lost); err != nil {
		return nil, bucketRefusal("nothing is given up", err)
	}

	return doAndConfirm(c, auth, state.Encode(
		&state.GiveUpRecords{Name: p.Topic, Partition: p.ID, Range: lost, By: string(c.Peer.Principal)}))
}

// tieredPartition returns the partition of a request, if the requested offsets are in the bucket. The range may begin
// below the partition's first offset, because retention may have deleted records since the administrator has looked.
func tieredPartition(c *session.Caller, m *protocol.TierGiveUp) (p topicstate.Partition, _ *apierror.Error) {
	name, err := topic.ParseName(m.Topic)
	if err != nil {
		return p, apierror.From(c.Node.Logger, err)
	}

	view := c.Node.Replica.View()
	t, ok := view.Topic(name)
	if !ok {
		return p, topicNotFound(name)
	}
	if m.Partition >= t.Spec.Partitions {
		return p, apierror.New(protocol.CodeNotFound, fmt.Sprintf("topic %s has no partition %d", name, m.Partition))
	}

	p, _ = view.Partition(t.Partitions[m.Partition])
	switch {
	case m.First < 0 || m.Last < m.First:
		return p, apierror.Invalid("%d-%d is not a range of offsets", m.First, m.Last)
	case p.Tier == nil:
		return p, apierror.Rejected(protocol.CodeOutOfRange, "this partition has no records in the bucket")
	case m.Last < int64(p.Low) || m.Last >= int64(p.Tier.End):
		return p, apierror.Rejected(protocol.CodeOutOfRange,
			fmt.Sprintf("only the offsets %d-%d of this partition are in the bucket", p.Low, p.Tier.End-1))
	}

	return p, nil
}

// RemoveClusterObjects deletes objects that another cluster has left in the bucket.
func RemoveClusterObjects(c *session.Caller, auth cluster.AuthVersion, m *protocol.TierRemove) (protocol.Message,
	*apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	deleted, more, err := c.Node.Replica.RemoveClusterObjects(c.Context(), auth, m.Cluster, m.WithArchive)
	if deleted > 0 {
		// Report success despite an error, because the audit log must show these deletions as done. The next request runs
		// into the error again.
		return &protocol.TierRemoved{Objects: deleted, More: more || err != nil}, nil
	}
	if _, fromLeader := errors.AsType[*cluster.OutcomeError](err); fromLeader {
		return nil, apierror.From(c.Node.Logger, err)
	}
	if err != nil {
		return nil, bucketRefusal("the objects of that cluster stay", err)
	}

	return &protocol.TierRemoved{}, nil
}

// ResumeDeletions lets the cluster delete objects in its bucket again. It has stopped that when it found objects of
// another cluster with the same ID.
func ResumeDeletions(c *session.Caller, auth cluster.AuthVersion, _ *protocol.ArchiveResume) (protocol.Message,
	*apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	cmd, err := c.Node.Replica.ResumeCommand(c.Context(), string(c.Peer.Principal))
	if err != nil {
		return nil, bucketRefusal("nothing has changed", err)
	}

	return doAndConfirm(c, auth, state.Encode(cmd))
}

// bucketRefusal passes the reason on. The caller is an administrator, who may know about the bucket.
func bucketRefusal(outcome string, reason error) *apierror.Error {
	code := protocol.CodeConflict
	if errors.Is(reason, cluster.ErrUnknownCluster) {
		code = protocol.CodeNotFound
	}

	return apierror.Rejected(code, outcome+": "+reason.Error())
}
