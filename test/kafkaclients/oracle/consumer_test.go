package oracle

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// consumer is what a member remembers only with the consumer protocol (KIP-848). Its epoch is the member's generation.
type consumer struct {
	assigned []kmsg.ConsumerGroupHeartbeatRequestTopic // by the last answer with an assignment
	reported []kmsg.ConsumerGroupHeartbeatRequestTopic // in the last request with partitions
	previous int32                                     // the epoch before the current one
}

// beat sends a ConsumerGroupHeartbeat. It notes the partitions that the member then has, because a broker is free to
// repeat an assignment. With the option "lost", the member does not get the answer.
func (s *side) beat(st step) {
	m := s.member(st)
	q := s.beatRequest(m, st)
	unreported := without(s.partitionNames(m.assigned), s.partitionNames(m.reported))

	a := s.send(q).(*kmsg.ConsumerGroupHeartbeatResponse)
	if !st.has("lost") {
		m.follow(a)
	}

	a.Assignment = nil
	s.note("", a)
	s.noteEpoch(".MemberEpoch", a.MemberEpoch, q.MemberEpoch)

	has := s.partitionNames(m.assigned)
	s.answer["has"] = fmt.Sprint(has)
	s.meets("loses an unreported partition", len(without(unreported, has)) > 0)
}

// without removes the unwanted names from a list, in place.
func without(names, unwanted []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(unwanted, name) })
}

// beatRequest joins if the member has no epoch, and otherwise reports the assigned partitions. These options change it:
//
//	topics=T,U regex=R assignor=A rack=R instance=I rebalance=MS epoch=N   set that field; $ in R is the prefix
//	previous                                                               sends the member's previous epoch
//	keep                                                                   repeats the last report of partitions
//	quiet                                                                  has no report
func (s *side) beatRequest(m *member, st step) *kmsg.ConsumerGroupHeartbeatRequest {
	m.id = st.actor
	m.synced = m.id
	if st.has("instance") {
		m.instance = st.options["instance"] + "~"
	}

	q := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	q.Group = s.prefix + "g"
	q.MemberID = m.id
	q.MemberEpoch = int32(st.number("epoch", max(int(m.epoch(st)), 0)))
	if q.MemberEpoch <= 0 && m.instance != "" && !st.has("anonymous") {
		q.InstanceID = new(m.instance)
	}

	if q.MemberEpoch == 0 {
		m.assigned, m.reported = nil, nil
		q.RebalanceTimeoutMillis = 600_000
		q.SubscribedTopicNames = []string{st.topic}
		q.ServerAssignor = new("range") // Unlike uniform, it has only one right result.
	}

	if !st.has("quiet") {
		if !st.has("keep") {
			m.reported = m.assigned
		}
		q.Topics = append([]kmsg.ConsumerGroupHeartbeatRequestTopic{}, m.reported...)
	}

	for option, value := range st.options {
		switch option {
		case "topics":
			q.SubscribedTopicNames = []string{}
			for name := range strings.FieldsSeq(strings.ReplaceAll(value, ",", " ")) {
				q.SubscribedTopicNames = append(q.SubscribedTopicNames, s.prefix+name)
			}
		case "regex":
			q.SubscribedTopicRegex = new(strings.ReplaceAll(value, "$", s.prefix))
		case "assignor":
			q.ServerAssignor = &value
		case "rebalance":
			q.RebalanceTimeoutMillis = int32(st.number(option, 0))
		case "rack":
			q.RackID = &value
		}
	}

	return q
}

// epoch returns the epoch or generation that the options of a step choose.
func (m *member) epoch(st step) int32 {
	if st.has("previous") {
		return m.previous
	}
	return int32(st.number("epoch", int(m.generation)+st.number("generation", 0)))
}

// follow does what a client does with the answer to a heartbeat.
func (m *member) follow(a *kmsg.ConsumerGroupHeartbeatResponse) {
	fenced := a.ErrorCode == kerr.UnknownMemberID.Code || a.ErrorCode == kerr.FencedMemberEpoch.Code
	if a.ErrorCode != 0 && !fenced {
		return
	}

	if a.MemberEpoch != m.generation {
		m.previous, m.generation = m.generation, a.MemberEpoch
	}
	if a.MemberEpoch <= 0 {
		m.assigned = nil
	}

	if a.Assignment != nil {
		m.assigned = nil
		for _, t := range a.Assignment.Topics {
			m.assigned = append(m.assigned, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
}

// settle sends heartbeats until the member has as many partitions as the option "count" says, and has reported them.
// It is for changes that a broker notices in the background.
func (s *side) settle(st step) {
	s.until("the member has its partitions", func() bool {
		s.beat(st)
		return len(s.partitionNames(s.member(st).assigned)) == st.number("count", 0)
	})

	s.beat(st)
	delete(s.answer, ".MemberEpoch") // Any of these heartbeats may have raised it.
}

// partitionNames asks for the names of topics by their ids, as clients do. A deleted topic has no name.
func (s *side) partitionNames(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) (names []string) {
	for _, t := range topics {
		q := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: t.TopicID}}}
		a, err := exchange(s.conn, "test", q)
		must(s.t, err)

		name := cmp.Or(a.(*kmsg.MetadataResponse).Topics[0].Topic, new(""))
		for _, p := range t.Partitions {
			names = append(names, fmt.Sprint(s.alias(*name), "/", p))
		}
	}

	slices.Sort(names)
	return names
}

// noteEpoch notes how an epoch relates to another one. Only their order has a meaning.
func (s *side) noteEpoch(path string, epoch, other int32) {
	if epoch > 0 {
		s.answer[path] = []string{"older", "same", "newer"}[cmp.Compare(epoch, other)+1]
	}
}

// describeConsumers sends ConsumerGroupDescribe, and notes all epochs in relation to that of the group.
func (s *side) describeConsumers(st step) {
	a := s.ask(s.request(kmsg.ConsumerGroupDescribe, `'Groups':['$g'], 'IncludeAuthorizedOperations':%t`,
		st.has("rights")))

	g := a.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
	s.noteEpoch(".Groups[g].Epoch", g.Epoch, 0)
	s.noteEpoch(".Groups[g].AssignmentEpoch", g.AssignmentEpoch, g.Epoch)
	for _, m := range g.Members {
		s.noteEpoch(".Groups[g].Members["+m.MemberID+"].MemberEpoch", m.MemberEpoch, g.Epoch)
	}
}
