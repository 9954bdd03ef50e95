package groups

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var (
	errNoPartition  = api.Errorf(api.UnknownTopicOrPartition, "the topic or the partition does not exist")
	errMetadataSize = api.Errorf(api.OffsetMetadataTooLarge, "an offset can have %d bytes of metadata",
		groupstate.KafkaMetadataBytesMax)

	errRemovedTopic = api.Errorf(api.UnknownTopicOrPartition,
		"the offset may be from a removed topic of this name; commit once the new partition is assigned")

	errTransactionEnded = api.Errorf(api.InvalidTxnState, "the transaction has ended while a quota delayed its offsets")

	// Earlier versions cannot tell a member that its epoch is stale.
	errCommitVersion = api.Errorf(api.UnsupportedVersion,
		"a member of the consumer protocol must send version 9 of OffsetCommit; raise the client's Kafka version")
)

// offsetsAtOnce is how many offsets fit into one command with all their metadata. A larger commit is split: as on
// Kafka, a commit is atomic only for each partition.
const offsetsAtOnce = 3_000

func offsetCommit(ctx context.Context, r *api.Request, q *kmsg.OffsetCommitRequest, a *kmsg.OffsetCommitResponse) {
	turn := kafkasession.CommitTurn(r.Caller(), q.Group)
	defer turn.End()

	_, err := paceMetadata(ctx, r, q)
	commit(r, q, a, err, func(g *kafkasession.Group, m kafkagroup.MemberRef, offsets []groupstate.CommittedOffset) error {
		if q.Version < 9 && g.HasConsumer(m.ID) {
			return errCommitVersion
		}

		err := g.Commit(m, turn.NotOvertaken(offsets))
		if err == nil {
			turn.Stored(offsets)
		}
		if m.Generation < 0 && code(err) == api.UnknownMemberID { // otherwise this code is routine
			r.Caller().LogRefused("OffsetCommit "+session.Printable(q.Group)+" from outside was refused", errNotEmpty.Error())
		}
		return err
	})
}

// txnOffsetCommit is offsetCommit for offsets that count once a transaction commits.
func txnOffsetCommit(ctx context.Context, r *api.Request, q *kmsg.TxnOffsetCommitRequest,
	a *kmsg.TxnOffsetCommitResponse) {
	// The request is rewritten as an OffsetCommit, and the answer back again, so that both share their checks.
	plain := &kmsg.OffsetCommitRequest{Group: q.Group, Generation: q.Generation, MemberID: q.MemberID,
		InstanceID: q.InstanceID, Topics: make([]kmsg.OffsetCommitRequestTopic, len(q.Topics))}
	for i, t := range q.Topics {
		plain.Topics[i].Topic = t.Topic
		for _, p := range t.Partitions {
			plain.Topics[i].Partitions = append(plain.Topics[i].Partitions,
				kmsg.OffsetCommitRequestTopicPartition{Partition: p.Partition, Offset: p.Offset,
					LeaderEpoch: p.LeaderEpoch, Metadata: p.Metadata})
		}
	}

	var answer kmsg.OffsetCommitResponse
	var t *kafkasession.Transaction
	waitedSinceMs, refusal := paceMetadata(ctx, r, plain)
	if refusal == nil {
		t, refusal = r.Transaction(q.TransactionalID, q.ProducerID, q.ProducerEpoch)
	}
	if refusal == nil && q.Version < 5 && waitedSinceMs > 0 && t.BeganAfter(waitedSinceMs) {
		refusal = errTransactionEnded
	}

	commit(r, plain, &answer, refusal,
		func(g *kafkasession.Group, m kafkagroup.MemberRef, offsets []groupstate.CommittedOffset) error {
			err := t.Commit(g, m, offsets, q.Version >= 5)
			if q.Version >= 4 {
				return api.Abortable(err)
			}
			return err
		})

	a.Topics = make([]kmsg.TxnOffsetCommitResponseTopic, len(answer.Topics))
	for i, t := range answer.Topics {
		a.Topics[i].Topic = t.Topic
		for _, p := range t.Partitions {
			a.Topics[i].Partitions = append(a.Topics[i].Partitions, kmsg.TxnOffsetCommitResponseTopicPartition(p))
		}
	}
}

// paceMetadata delays a commit with much metadata, if its identity has a quota; see kafkasession.PaceMetadata.
func paceMetadata(ctx context.Context, r *api.Request, q *kmsg.OffsetCommitRequest) (sinceMs int64, _ error) {
	bytes := 0
	for _, t := range q.Topics {
		for _, p := range t.Partitions {
			stored := min(len(text(p.Metadata)), groupstate.KafkaMetadataBytesMax)
			bytes += max(stored-kafkasession.FreeMetadataBytes, 0)
		}
	}

	return kafkasession.PaceMetadata(ctx, r.Caller(), q.Group, memberRef(q.MemberID, q.InstanceID, q.Generation), bytes)
}

// commit passes the valid offsets of a request to store, unless err has refused the request already. A large commit is
// stored in several commands. If one fails, all valid partitions get its error, although earlier commands have taken
// effect.
func commit(r *api.Request, q *kmsg.OffsetCommitRequest, a *kmsg.OffsetCommitResponse, err error,
	store func(*kafkasession.Group, kafkagroup.MemberRef, []groupstate.CommittedOffset) error) {
	a.Topics = make([]kmsg.OffsetCommitResponseTopic, len(q.Topics))
	for i, t := range q.Topics {
		a.Topics[i].Topic = t.Topic
		a.Topics[i].Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
	}

	var g *kafkasession.Group
	if err == nil {
		g, err = kafkasession.OpenGroup(r.Caller(), q.Group)
	}

	storeAll := func(ref kafkagroup.MemberRef, offsets []groupstate.CommittedOffset) error {
		for some := range slices.Chunk(offsets, offsetsAtOnce) {
			if err := store(g, ref, some); err != nil {
				return err
			}
		}
		return nil
	}
	if err == nil {
		// A negative generation means that the client is no member, such as a tool that resets offsets. Its changes
		// go into the audit log.
		ref := memberRef(q.MemberID, q.InstanceID, q.Generation)
		offsets := checkOffsets(r, g, q, a)
		switch {
		case len(offsets) == 0:
		case q.Generation < 0:
			err = g.AuditMoves(offsets, api.ConnState[kafkasession.OutsideCommits](r),
				func() error { return storeAll(ref, offsets) })
		default:
			err = storeAll(ref, offsets)
		}
	}

	outcome := code(err)
	if outcome == api.GroupMaxSizeReached { // code maps every limit to this, which only suits a join.
		outcome = api.InvalidCommitOffsetSize
	}

	// Partitions without an error of their own share the outcome of the request.
	for i, t := range q.Topics {
		for j, p := range t.Partitions {
			answer := &a.Topics[i].Partitions[j]
			answer.Partition = p.Partition
			if answer.ErrorCode == 0 {
				answer.ErrorCode = r.Explain(outcome, err)
			}
		}
	}
}

// checkOffsets returns the offsets that can be committed, and writes the errors of the others into the answer.
func checkOffsets(r *api.Request, g *kafkasession.Group, q *kmsg.OffsetCommitRequest,
	a *kmsg.OffsetCommitResponse) (offsets []groupstate.CommittedOffset) {
	ttlMs := uint64(min(max(q.RetentionTimeMillis, 0), groupstate.DelayMsMax))
	meansRemoved := g.MeansRemovedTopic(q.MemberID)

	for i, t := range q.Topics {
		ids, fail := g.CommitPartitions(t.Topic)
		for j, p := range t.Partitions {
			switch answer := &a.Topics[i].Partitions[j]; {
			case api.Temporary(fail):
				answer.ErrorCode = code(fail)
			case fail != nil:
				answer.ErrorCode = api.Code(fail)
			case p.Partition < 0 || int(p.Partition) >= len(ids):
				answer.ErrorCode = explain(r, errNoPartition)
			case meansRemoved(ids[p.Partition]):
				answer.ErrorCode = explain(r, errRemovedTopic)
			case len(text(p.Metadata)) > groupstate.KafkaMetadataBytesMax:
				answer.ErrorCode = explain(r, errMetadataSize)
			default:
				id := ids[p.Partition]
				offset := clampOffset(r, q.Group, id, &p)
				if refusal := checkPosition(r, g, q, id, offset, p.LeaderEpoch); refusal != nil {
					answer.ErrorCode = explain(r, refusal)
					continue
				}
				offsets = append(offsets,
					groupstate.CommittedOffset{Partition: id, Offset: offset, Metadata: []byte(text(p.Metadata)), TTLMs: ttlMs})
			}
		}
	}

	return offsets
}

// checkPosition refuses an offset with which a queue may delete unread jobs.
func checkPosition(r *api.Request, g *kafkasession.Group, q *kmsg.OffsetCommitRequest, id topic.PartitionID,
	offset topic.Offset, leaderEpoch int32) error {
	if fail := g.CheckOffset(id, offset); fail != nil {
		return fail
	}

	known := api.ConnState[kafkasession.KnownTopics](r)
	if q.Generation < 0 {
		err := known.Check(g, id, offset, leaderEpoch >= 0)
		if errors.Is(err, kafkasession.ErrForeignPosition) {
			r.Caller().LogRefused("OffsetCommit "+session.Printable(q.Group)+" was refused", err.Error())
			return api.Errorf(api.UnknownMemberID, "%v", err)
		}
		if err != nil {
			return err
		}
	} else if err := g.CheckMemberPosition(memberRef(q.MemberID, q.InstanceID, q.Generation), id, offset); err != nil {
		return err
	}

	known.Note(g, id)
	return nil
}

// clampOffset returns the offset to commit. If the consumer has read records that a recovery or restore has lost, that
// is the first lost offset. Otherwise the group would skip the new records that have these offsets now.
func clampOffset(r *api.Request, group string, id topic.PartitionID,
	p *kmsg.OffsetCommitRequestTopicPartition) topic.Offset {
	c := r.Conn.Caller()
	if epoch, end := c.EndOfEpoch(id, p.LeaderEpoch); epoch < c.Epoch() && end < topic.Offset(p.Offset) {
		c.LogRefused("an offset of group "+session.Printable(group)+" was moved back",
			"the consumer has read records that were lost in a recovery or restore; restart it")
		return end
	}
	return topic.Offset(p.Offset)
}
