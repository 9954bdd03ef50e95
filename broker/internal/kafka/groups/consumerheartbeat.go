package groups

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// partitionsPerEntry is how many assigned partitions fit into api.EntryBytes, even if each is in a topic of its own.
const partitionsPerEntry = 4

// consumerGroupHeartbeat is the one request with which a member of the consumer protocol (KIP-848) joins, gets and
// gives up partitions, and leaves.
func consumerGroupHeartbeat(_ context.Context, r *api.Request, q *kmsg.ConsumerGroupHeartbeatRequest,
	a *kmsg.ConsumerGroupHeartbeatResponse) {
	var answer kafkagroup.ConsumerAnswer
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	err = cmp.Or(err, checkHeartbeat(q))
	if err == nil {
		answer, err = g.ConsumerHeartbeat(heartbeatOf(r, g, q))
	}

	if err != nil {
		a.ErrorCode = heartbeatCode(err, q.MemberEpoch)
		a.ErrorMessage = api.Text(err)
		return
	}

	// librdkafka reads the id up to the next zero byte, which is usually the first byte of the epoch. A high epoch, as
	// after a restore, would become a part of its id. Since version 1, members choose their ids and need no answer.
	if q.Version == 0 || answer.Epoch < 1<<24 {
		a.MemberID = &answer.MemberID
	}

	a.MemberEpoch = int32(answer.Epoch)
	a.HeartbeatIntervalMillis = int32(answer.Interval.Milliseconds())
	if answer.Assignment == nil {
		return
	}

	if err := r.ReserveEntries(len(answer.Assignment) / partitionsPerEntry); err != nil {
		a.ErrorCode = api.CoordinatorNotAvailable // The session has ended.
		return
	}

	a.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, t := range g.ByTopic(answer.Assignment) {
		a.Assignment.Topics = append(a.Assignment.Topics,
			kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: api.TopicID(t.Incarnation), Partitions: t.Indexes})
	}
}

// checkHeartbeat refuses a request whose fields do not fit together.
func checkHeartbeat(q *kmsg.ConsumerGroupHeartbeatRequest) error {
	joins := q.MemberEpoch == kafkagroup.JoinEpoch
	isEmpty := func(s *string) bool { return s != nil && *s == "" }

	var problem string
	switch {
	case q.MemberID == "" && (q.Version >= 1 || !joins): // In version 0, the broker chooses the id.
		problem = "needs a member id"
	case isEmpty(q.InstanceID) || isEmpty(q.RackID):
		problem = "must not have an empty instance id or rack; send null"
	case q.MemberEpoch < kafkagroup.StaticLeaveEpoch:
		problem = "is invalid; the lowest epoch is -2"
	case q.MemberEpoch == kafkagroup.StaticLeaveEpoch && q.InstanceID == nil:
		problem = "needs an instance id"
	case joins && q.RebalanceTimeoutMillis < 0:
		problem = "needs a rebalance timeout"
	case joins && (q.Topics == nil || len(q.Topics) > 0):
		problem = "needs an empty list of partitions"
	case joins && q.SubscribedTopicNames == nil && q.SubscribedTopicRegex == nil:
		problem = "needs names of topics or a regular expression"
	default:
		return nil
	}

	return api.Errorf(api.InvalidRequest, "a heartbeat with epoch %d %s", q.MemberEpoch, problem)
}

// heartbeatOf translates a request. A null list means "unchanged" and an empty one "none", so they stay distinct.
func heartbeatOf(r *api.Request, g *kafkasession.Group,
	q *kmsg.ConsumerGroupHeartbeatRequest) kafkagroup.ConsumerHeartbeat {
	h := kafkagroup.ConsumerHeartbeat{
		MemberRef:          memberRef(q.MemberID, q.InstanceID, q.MemberEpoch),
		ClientID:           r.ClientID,
		SessionTimeout:     cmp.Or(r.Options.ConsumerSessionTimeout, api.ConsumerSessionTimeoutDefault),
		RebalanceTimeoutMs: q.RebalanceTimeoutMillis,
		Regex:              q.SubscribedTopicRegex,
		Assignor:           q.ServerAssignor,
		Rack:               q.RackID,
	}

	if q.SubscribedTopicNames != nil {
		h.Names = []topic.Name{}
	}
	for _, text := range distinct(q.SubscribedTopicNames) {
		// An invalid name counts as a missing topic. The client learns of its mistake from its Metadata request.
		name, err := topic.ParseName(text)
		if err == nil {
			h.Names = append(h.Names, name)
		}
	}

	if q.Topics != nil {
		h.Owned = []topic.PartitionID{}
	}
	for _, t := range q.Topics {
		if incarnation, ok := api.IncarnationOf(t.TopicID); ok {
			ids := g.ReportedPartitions(incarnation, t.Partitions)
			h.Owned = append(h.Owned, ids...)
			h.OwnsRemoved = h.OwnsRemoved || len(ids) < len(t.Partitions)
		}
	}

	return h
}

// heartbeatCode is code for a heartbeat with an epoch. Most codes end a consumer for good, and after the others it
// repeats at once. Only COORDINATOR_LOAD_IN_PROGRESS makes it pause and try again.
func heartbeatCode(err error, epoch int32) int16 {
	usual := code(err)

	switch {
	case errors.Is(err, kafkasession.ErrTopicDenied):
		return api.TopicAuthorizationFailed
	case usual == api.InvalidGroupID:
		return api.InvalidRequest
	case api.Code(err) == api.KafkaStorageError:
		return api.CoordinatorLoadInProgress
	case usual == api.GroupMaxSizeReached && epoch != kafkagroup.JoinEpoch: // A limit turns only new members away.
		return api.CoordinatorLoadInProgress
	default:
		return usual
	}
}
