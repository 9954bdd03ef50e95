package kafka_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/groups"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// member sends the requests of one consumer, in the supported versions that are nearest to its own.
type member struct {
	*kafkatest.Client
	version    int16
	group, id  string
	instance   *string
	generation int32
	session    time.Duration // 0 = 30 s
}

const newest = 9

func connect(t *testing.T, n *brokertest.Node, identity, group string) *member {
	return &member{Client: kafkatest.Dial(t, n, identity), version: newest, group: group, generation: -1}
}

func do[A kmsg.Response](m *member, q kmsg.Request) A {
	for _, c := range groups.Calls() {
		if int16(c.Key) == q.Key() {
			q.SetVersion(min(max(m.version, c.Min), c.Max))
		}
	}
	return kafkatest.Do[A](m.Client, q)
}

func want[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func (m *member) find(keyType int8) (address string, code int16) {
	a := do[*kmsg.FindCoordinatorResponse](m, &kmsg.FindCoordinatorRequest{CoordinatorKey: m.group,
		CoordinatorKeys: []string{m.group}, CoordinatorType: keyType})
	if a.Version < 4 {
		return fmt.Sprint(a.Host, ":", a.Port), a.ErrorCode
	}
	return fmt.Sprint(a.Coordinators[0].Host, ":", a.Coordinators[0].Port), a.Coordinators[0].ErrorCode
}

func (m *member) joinRequest(topics ...string) *kmsg.JoinGroupRequest {
	metadata := kmsg.ConsumerMemberMetadata{Version: 3, Topics: topics, UserData: fmt.Append(nil, topics, m.generation)}
	return &kmsg.JoinGroupRequest{Group: m.group, MemberID: m.id, InstanceID: m.instance,
		SessionTimeoutMillis: int32(cmp.Or(m.session, 30*time.Second).Milliseconds()),
		ProtocolType:         "consumer",
		Protocols:            []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata.AppendTo(nil)}}}
}

// join joins, and assigns partition 0 of some topics to itself.
func (m *member) join(topics ...string) int16 {
	a := do[*kmsg.JoinGroupResponse](m, m.joinRequest(topics...))
	m.id, m.generation = a.MemberID, a.Generation
	if a.ErrorCode == api.MemberIDRequired {
		return m.join(topics...)
	} else if a.ErrorCode != 0 {
		return a.ErrorCode
	}

	assignment := kmsg.ConsumerMemberAssignment{UserData: fmt.Append(nil, topics)}
	for _, name := range topics {
		assignment.Topics = append(assignment.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: name, Partitions: []int32{0}})
	}

	own := []kmsg.SyncGroupRequestGroupAssignment{{MemberID: m.id, MemberAssignment: assignment.AppendTo(nil)}}
	synced := do[*kmsg.SyncGroupResponse](m,
		&kmsg.SyncGroupRequest{Group: m.group, Generation: m.generation, MemberID: m.id, GroupAssignment: own})
	if string(synced.MemberAssignment) != string(own[0].MemberAssignment) {
		return cmp.Or(synced.ErrorCode, -1)
	}
	return synced.ErrorCode
}

func (m *member) heartbeat() int16 {
	return do[*kmsg.HeartbeatResponse](m,
		&kmsg.HeartbeatRequest{Group: m.group, Generation: m.generation, MemberID: m.id, InstanceID: m.instance}).ErrorCode
}

func (m *member) leave() int16 {
	a := do[*kmsg.LeaveGroupResponse](m,
		&kmsg.LeaveGroupRequest{Group: m.group, MemberID: m.id, Members: []kmsg.LeaveGroupRequestMember{{MemberID: m.id}}})
	if len(a.Members) > 0 {
		return a.Members[0].ErrorCode
	}
	return a.ErrorCode
}

// commit commits in partition 0.
func (m *member) commit(topic string, offset int64, metadata string) int16 {
	q := &kmsg.OffsetCommitRequest{Group: m.group, Generation: m.generation, MemberID: m.id,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1, Metadata: &metadata}}}}}
	return do[*kmsg.OffsetCommitResponse](m, q).Topics[0].Partitions[0].ErrorCode
}

// offsets fetches partition 0 of some topics, or all offsets. It returns them as text, or the first error.
func (m *member) offsets(topics ...string) string {
	q := &kmsg.OffsetFetchRequest{Group: m.group, Groups: []kmsg.OffsetFetchRequestGroup{{Group: m.group}}}
	for _, name := range topics {
		t := kmsg.OffsetFetchRequestGroupTopic{Topic: name, Partitions: []int32{0}}
		q.Topics = append(q.Topics, kmsg.OffsetFetchRequestTopic{Topic: name, Partitions: t.Partitions})
		q.Groups[0].Topics = append(q.Groups[0].Topics, t)
	}

	a := do[*kmsg.OffsetFetchResponse](m, q)
	var list []string
	add := func(topic string, p kmsg.OffsetFetchResponseTopicPartition) {
		list, a.ErrorCode = append(list, fmt.Sprint(topic, "=", p.Offset, *p.Metadata)), cmp.Or(a.ErrorCode, p.ErrorCode)
	}
	for _, t := range a.Topics {
		add(t.Topic, t.Partitions[0])
	}

	for _, g := range a.Groups {
		a.ErrorCode = g.ErrorCode
		for _, t := range g.Topics {
			add(t.Topic, kmsg.OffsetFetchResponseTopicPartition(t.Partitions[0]))
		}
	}

	if a.ErrorCode != 0 {
		return fmt.Sprint("error ", a.ErrorCode)
	}
	return strings.Join(list, " ")
}

func (m *member) describe() kmsg.DescribeGroupsResponseGroup {
	return do[*kmsg.DescribeGroupsResponse](m, &kmsg.DescribeGroupsRequest{Groups: []string{m.group}}).Groups[0]
}

func (m *member) list(phases ...string) string {
	var names []string
	for _, g := range do[*kmsg.ListGroupsResponse](m, &kmsg.ListGroupsRequest{StatesFilter: phases}).Groups {
		names = append(names, g.Group)
	}
	return strings.Join(names, " ")
}

func (m *member) delete() int16 {
	return do[*kmsg.DeleteGroupsResponse](m, &kmsg.DeleteGroupsRequest{Groups: []string{m.group}}).Groups[0].ErrorCode
}
