package groups

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// describeGroups answers once for each group. Members can have much metadata, so a group that would make the answer too
// large gets an error instead of its members.
func describeGroups(_ context.Context, r *api.Request, q *kmsg.DescribeGroupsRequest, a *kmsg.DescribeGroupsResponse) {
	size := answerSize{request: r}
	for _, name := range distinct(q.Groups) {
		var d kafkagroup.Description
		g, err := kafkasession.OpenGroup(r.Caller(), name)
		if err == nil {
			d, err = g.Describe()
		}

		// As on Kafka, this request knows only classic groups. Tools ask for the others with ConsumerGroupDescribe.
		if d.Type == groupstate.KafkaConsumerGroup {
			d = kafkagroup.Description{Phase: kafkagroup.Dead}
		}

		answer := kmsg.NewDescribeGroupsResponseGroup()
		answer.Group, answer.ErrorCode = name, explain(r, err)
		answer.State = string(d.Phase)
		answer.ProtocolType = d.ProtocolType
		if d.Phase == kafkagroup.Stable {
			answer.Protocol = d.Protocol
		}
		if err == nil && q.IncludeAuthorizedOperations {
			answer.AuthorizedOperations = api.GroupOperations(r.Caller(), name)
		}

		size.add(d.Bytes())
		if size.tooLarge() {
			answer.ErrorCode = explain(r, errAnswerSize)
		} else if err == nil {
			g.InTurn(func() { answer.Members = describeMembers(r.Caller(), &d) })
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
		case m.Principal == string(c.Peer.Principal):
			a.ProtocolMetadata = metadata
			a.MemberAssignment = m.Assignment
		case d.ProtocolType == groupstate.ConsumerProtocol:
			a.ProtocolMetadata, a.MemberAssignment = filterMetadata(metadata, hidden), filterAssignment(m.Assignment, hidden)
		}

		if d.Phase != kafkagroup.Stable { // The protocol may still change.
			a.ProtocolMetadata = nil
		}
		list = append(list, a)
	}

	return list
}

// groupListing is the api.ConnState that tells whether a connection has sent ListGroups.
type groupListing struct{ requested bool }

// listGroups lists the Kafka groups. A follower lists nothing, because clients ask every node and merge the answers.
func listGroups(_ context.Context, r *api.Request, q *kmsg.ListGroupsRequest, a *kmsg.ListGroupsResponse) {
	if r.ReserveEntries(len(q.StatesFilter)+kafkasession.GroupsMax(r.Caller())) != nil {
		return
	}

	api.ConnState[groupListing](r).requested = true
	groups, err := kafkasession.ListGroups(r.Caller())
	a.ErrorCode = explain(r, err)

	wantsPhase := listFilter(q.StatesFilter)
	wantsType := listFilter(q.TypesFilter)
	for _, g := range groups {
		if wantsPhase(string(g.Phase)) && wantsType(g.Type.String()) {
			a.Groups = append(a.Groups, kmsg.ListGroupsResponseGroup{Group: string(g.Name), ProtocolType: g.ProtocolType,
				GroupState: string(g.Phase), GroupType: g.Type.String()})
		}
	}
}

// listFilter returns a test for the values in a list, which ignores case. An empty list accepts all values.
func listFilter(values []string) func(string) bool {
	wanted := map[string]bool{}
	for _, value := range values {
		wanted[strings.ToLower(strings.TrimSpace(value))] = true
	}

	return func(value string) bool { return len(wanted) == 0 || wanted[strings.ToLower(value)] }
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
	name, err := topic.ParseID(text)
	if err != nil {
		return explain(r, err)
	}

	if exists, fail := kafkasession.HasGroup(r.Caller(), name); fail != nil {
		return explain(r, fail)
	} else if !exists {
		return api.GroupIDNotFound
	}

	if g, err := kafkasession.OpenGroup(r.Caller(), text); err == nil {
		if d, _ := g.Describe(); len(d.Members) > 0 { // those of the first rebalance are not stored yet
			return explain(r, errNotEmpty)
		}
	}

	_, err = mux.Call[*protocol.OK](ctx, r.Session, &protocol.GroupDelete{Name: text})
	return explain(r, err)
}
