package groups

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
)

func memberRef(id string, instanceID *string, generation int32) kafkagroup.MemberRef {
	return kafkagroup.MemberRef{ID: id, InstanceID: text(instanceID), Generation: int(generation)}
}

// joinGroup adds a member to a group, and waits until all other members have joined the rebalance.
func joinGroup(ctx context.Context, r *api.Request, q *kmsg.JoinGroupRequest, a *kmsg.JoinGroupResponse) {
	var m kafkagroup.Membership
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	if err == nil {
		j := joinOf(r, q)

		// The other members may need this request's memory in order to join. So drop the fields that are large or point into
		// the frame, and release the reservation as soon as the group accounts for its copy of the metadata.
		*q = kmsg.JoinGroupRequest{MemberID: q.MemberID}
		j.Counted = r.Release
		m, err = g.Join(ctx, j)
	}

	a.ErrorCode = explain(r, err)
	a.MemberID = cmp.Or(m.MemberID, q.MemberID)
	if err != nil {
		return
	}

	a.Generation = int32(m.Generation)
	a.ProtocolType = &m.ProtocolType
	a.Protocol = &m.Protocol
	a.LeaderID = m.LeaderID
	a.SkipAssignment = m.Assigned
	if r.ReserveAnswer(m.Bytes()) != nil {
		return // The session has ended.
	}

	for _, member := range m.Members {
		metadata, _ := member.Metadata(m.Protocol)
		a.Members = append(a.Members, kmsg.JoinGroupResponseMember{MemberID: member.ID,
			InstanceID: nullable(member.InstanceID), ProtocolMetadata: metadata})
	}
}

func joinOf(r *api.Request, q *kmsg.JoinGroupRequest) kafkagroup.Join {
	j := kafkagroup.Join{ProtocolType: q.ProtocolType, TwoSteps: q.Version >= 4, SameInput: bytes.Equal}
	j.SkipsAssignment = q.Version >= 9
	j.InitialDelay = cmp.Or(r.Options.InitialRebalanceDelay, api.InitialRebalanceDelayDefault)
	if q.ProtocolType == groupstate.ConsumerProtocol {
		j.SameInput = sameTopics
	}

	j.ID = q.MemberID
	j.InstanceID = text(q.InstanceID)
	j.ClientID = r.ClientID
	j.SessionTimeoutMs = uint32(q.SessionTimeoutMillis)
	j.RebalanceTimeoutMs = uint32(max(q.RebalanceTimeoutMillis, 0))

	// One protocol beyond the limit is enough for the coordinator to refuse the join.
	for _, p := range q.Protocols[:min(len(q.Protocols), groupstate.KafkaProtocolsMax+1)] {
		j.Protocols = append(j.Protocols, groupstate.KafkaProtocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)})
	}
	return j
}

func syncGroup(ctx context.Context, r *api.Request, q *kmsg.SyncGroupRequest, a *kmsg.SyncGroupResponse) {
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	a.ErrorCode = explain(r, err)
	if err != nil {
		return
	}

	s := kafkagroup.Sync{MemberRef: memberRef(q.MemberID, q.InstanceID, q.Generation),
		ProtocolType: text(q.ProtocolType), Protocol: text(q.Protocol), Assignments: map[string][]byte{}}
	for _, assigned := range q.GroupAssignment {
		s.Assignments[assigned.MemberID] = assigned.MemberAssignment
	}

	m, err := g.Sync(ctx, s)
	a.ErrorCode = explain(r, err)
	if r.ReserveAnswer(len(m.Assignment)) != nil {
		return // The session has ended.
	}

	a.MemberAssignment = m.Assignment
	a.ProtocolType, a.Protocol = nullable(m.ProtocolType), nullable(m.Protocol)
}

func heartbeat(_ context.Context, r *api.Request, q *kmsg.HeartbeatRequest, a *kmsg.HeartbeatResponse) {
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	if err == nil {
		err = g.Heartbeat(memberRef(q.MemberID, q.InstanceID, q.Generation))
	}
	a.ErrorCode = explain(r, err)
}

func leaveGroup(_ context.Context, r *api.Request, q *kmsg.LeaveGroupRequest, a *kmsg.LeaveGroupResponse) {
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	switch {
	case err != nil:
		a.ErrorCode = explain(r, err)
	case q.Version < 3:
		a.ErrorCode = explain(r, g.Leave(kafkagroup.MemberRef{ID: q.MemberID}))
	case len(q.Members) > groupstate.KafkaMembersMax:
		a.ErrorCode = r.Explain(api.InvalidRequest, fmt.Errorf("a group has at most %d members", groupstate.KafkaMembersMax))
	default:
		a.Members, a.ErrorCode = leaveAll(r, g, q.Members)
	}
}

func leaveAll(r *api.Request, g *kafkasession.Group,
	members []kmsg.LeaveGroupRequestMember) ([]kmsg.LeaveGroupResponseMember, int16) {
	var left []kmsg.LeaveGroupResponseMember
	for _, m := range members {
		c := explain(r, g.Leave(memberRef(m.MemberID, m.InstanceID, 0)))
		if c == api.NotCoordinator {
			return nil, c
		}
		left = append(left, kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID, ErrorCode: c})
	}
	return left, 0
}
