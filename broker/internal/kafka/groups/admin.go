package groups

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func describeGroups(_ context.Context, r *api.Request, q *kmsg.DescribeGroupsRequest, a *kmsg.DescribeGroupsResponse) {
	size := answerSize{request: r}
	for _, name := range distinct(q.Groups) {
		var d kafkagroup.Description
		g, err := session.OpenKafkaGroup(r.Caller(), name)
		if err == nil {
			d, err = g.Describe()
		}
		answer := kmsg.NewDescribeGroupsResponseGroup()
		answer.Group, answer.ErrorCode = name, code(err)
		answer.State, answer.ProtocolType, answer.Protocol = string(d.Phase), d.ProtocolType, d.Protocol
		if size.add(d.Bytes()); size.tooLarge() {
			answer.ErrorCode = api.InvalidRequest
		} else {
			answer.Members = describeMembers(r.Caller(), &d)
		}
		a.Groups = append(a.Groups, answer)
	}
}

// describeMembers shows no topic that the caller may not see. So bytes of an unknown format are shown only to the
// member's own identity.
func describeMembers(c *session.Access, d *kafkagroup.Description) (list []kmsg.DescribeGroupsResponseGroupMember) {
	hidden := func(name string) bool { return !c.Preview(session.Describing, name).Allow }
	for _, m := range d.Members {
		a := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: nullable(m.InstanceID),
			ClientID: m.ClientID, ClientHost: "/" + m.Host}
		switch metadata, _ := m.Metadata(d.Protocol); {
		case d.Phase != kafkagroup.Stable:
		case d.ProtocolType == kafkagroup.ConsumerProtocol:
			a.ProtocolMetadata, a.MemberAssignment = filterMetadata(metadata, hidden), filterAssignment(m.Assignment, hidden)
		case m.Principal == string(c.Peer.Principal):
			a.ProtocolMetadata, a.MemberAssignment = metadata, m.Assignment
		}
		list = append(list, a)
	}
	return list
}

// listGroups lists nothing on a follower, because clients ask every node and join the answers.
func listGroups(_ context.Context, r *api.Request, q *kmsg.ListGroupsRequest, a *kmsg.ListGroupsResponse) {
	if r.ReserveEntries(len(q.StatesFilter)+r.Caller().KafkaGroupsMax()) != nil {
		return
	}
	for i, phase := range q.StatesFilter {
		q.StatesFilter[i] = strings.ToLower(phase)
	}
	slices.Sort(q.StatesFilter)
	groups, err := session.ListKafkaGroups(r.Caller())
	a.ErrorCode = code(err)
	for _, g := range groups {
		if _, ok := slices.BinarySearch(q.StatesFilter, strings.ToLower(string(g.Phase))); ok || len(q.StatesFilter) == 0 {
			a.Groups = append(a.Groups,
				kmsg.ListGroupsResponseGroup{Group: string(g.Name), ProtocolType: g.ProtocolType, GroupState: string(g.Phase)})
		}
	}
}

func deleteGroups(ctx context.Context, r *api.Request, q *kmsg.DeleteGroupsRequest, a *kmsg.DeleteGroupsResponse) {
	unconfirmed := code(r.Caller().After(protocol.AfterLinearizable))
	for _, name := range distinct(q.Groups) {
		answer := kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: unconfirmed}
		if unconfirmed == 0 {
			answer.ErrorCode = deleteGroup(ctx, r, name)
		}
		a.Groups = append(a.Groups, answer)
	}
}

// deleteGroup leaves native groups alone, because Kafka's clients do not see them.
func deleteGroup(ctx context.Context, r *api.Request, text string) int16 {
	name, err := topic.ParseName(text)
	if err != nil {
		return code(err)
	}
	if exists, fail := r.Caller().HasKafkaGroup(name); fail != nil {
		return code(fail)
	} else if !exists {
		return api.GroupIDNotFound
	}
	_, err = mux.Call[*protocol.OK](ctx, r.Session, &protocol.GroupDelete{Name: text})
	return code(err)
}
