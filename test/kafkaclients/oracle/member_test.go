package oracle

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// member is an actor in the group $g. Joins and syncs may wait, so it has a connection of its own.
type member struct {
	consumer

	conn       net.Conn
	clientID   string // new for each join without an id
	id         string
	synced     string // the id under which it last got an assignment
	instance   string
	generation int32
	assigns    []string                                 // the ids of the members, if this one leads
	found      []kmsg.DescribeGroupsResponseGroupMember // before it joined without an id

	waiting chan reply // nil = it has all its answers
	waitsIn string     // the state of the group in which that is to be expected
}

type reply struct {
	kmsg.Response
	err error
}

func (s *side) member(st step) *member {
	if s.members[st.actor] == nil {
		s.members[st.actor] = &member{conn: s.dial(), generation: -1}
	}
	return s.members[st.actor]
}

func (m *member) is(d kmsg.DescribeGroupsResponseGroupMember) bool {
	if m.id != "" {
		return d.MemberID == m.id
	}
	return strings.HasPrefix(d.MemberID, cmp.Or(m.instance, m.clientID)) && !slices.ContainsFunc(m.found,
		func(old kmsg.DescribeGroupsResponseGroupMember) bool { return old.MemberID == d.MemberID })
}

// fields names a member in a request. m is nil for a client outside the group.
func (m *member) fields(st step) string {
	if m == nil {
		m = &member{generation: -1}
	}
	text := fmt.Sprintf(`'Group':'$g', 'MemberID':%q, 'Generation':%d`, cmp.Or(st.options["as"], m.id), m.epoch(st))
	if m.instance != "" && !st.has("anonymous") {
		text += fmt.Sprintf(`, 'InstanceID':%q`, m.instance)
	}
	return text
}

// begin sends a request whose answer collect will note. waitsIn is "" if the answer must come at once.
func (s *side) begin(m *member, q kmsg.Request, waitsIn string) {
	s.setVersion(q)
	waiting, clientID := make(chan reply, 1), m.clientID
	m.waiting, m.waitsIn = waiting, cmp.Or(waitsIn, "none")
	go func() { // it ends with the connection
		a, err := exchange(m.conn, clientID, q)
		waiting <- reply{a, err}
	}()
}

// collect notes the answers that have come.
func (s *side) collect() {
	var waiting []string
	for _, name := range slices.Sorted(maps.Keys(s.members)) {
		if m := s.members[name]; len(m.waiting) > 0 {
			r := <-m.waiting
			must(s.t, r.err)
			m.waiting = nil
			if a, ok := r.Response.(*kmsg.JoinGroupResponse); ok {
				s.joined(m, a)
			} else if r.Response.(*kmsg.SyncGroupResponse).ErrorCode == 0 {
				m.synced = m.id
			}
			s.note(name, r.Response)
		} else if m.waiting != nil {
			waiting = append(waiting, name)
		}
	}

	s.answer["waiting"] = fmt.Sprint(waiting)
}

func (s *side) joined(m *member, a *kmsg.JoinGroupResponse) {
	switch a.ErrorCode {
	case 0:
		m.id, m.generation, s.generation, m.assigns = a.MemberID, a.Generation, a.Generation, nil
		for _, other := range a.Members {
			m.assigns = append(m.assigns, other.MemberID)
		}
	case kerr.MemberIDRequired.Code:
		m.id = a.MemberID
	case kerr.UnknownMemberID.Code, kerr.FencedInstanceID.Code:
		m.id = ""
	}
}

// join first gets a member id, if the version needs that. A join that the group must refuse has the option "refused".
func (s *side) join(st step) {
	m := s.member(st)
	if st.has("instance") {
		m.instance = st.options["instance"] + "~"
	}
	if st.has("restart") || m.id == "" {
		s.joins++
		m.id, m.clientID, m.found = "", fmt.Sprint(st.actor, s.joins, "~"), s.group.Members
	}

	q := s.joinRequest(m, st)
	s.setVersion(q)
	if q.MemberID == "" && q.InstanceID == nil && q.Version >= 4 {
		s.begin(m, q, "")
		s.await(st)
		q = s.joinRequest(m, st)
		if m.id == "" || st.has("once") {
			return
		}
	}

	s.begin(m, q, map[bool]string{false: "PreparingRebalance"}[st.has("refused")])
}

func (s *side) joinRequest(m *member, st step) *kmsg.JoinGroupRequest {
	q := &kmsg.JoinGroupRequest{Group: s.prefix + "g", MemberID: cmp.Or(st.options["as"], m.id),
		ProtocolType: cmp.Or(st.options["type"], "consumer"), SessionTimeoutMillis: int32(st.number("session", 600_000)),
		RebalanceTimeoutMillis: int32(st.number("rebalance", 600_000))}
	if m.instance != "" {
		q.InstanceID = new(m.instance)
	}

	metadata := kmsg.ConsumerMemberMetadata{Topics: []string{st.topic}, UserData: []byte(st.options["data"])}
	for name := range strings.SplitSeq(cmp.Or(st.options["protocols"], "range"), ",") {
		if name != "none" {
			q.Protocols = append(q.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: metadata.AppendTo(nil)})
		}
	}
	return q
}

// sync assigns something else to each member in each generation, if the actor leads.
func (s *side) sync(st step) {
	m := s.member(st)
	q := s.request(kmsg.SyncGroup, `%s, 'ProtocolType':'consumer', 'Protocol':%q`, m.fields(st),
		cmp.Or(st.options["protocol"], "range")).(*kmsg.SyncGroupRequest)
	for _, id := range m.assigns {
		assigned := kmsg.ConsumerMemberAssignment{UserData: fmt.Append(nil, s.alias(id), "@", m.generation)}
		if st.has("plain") { // Kafka converts a group to the consumer protocol only without user data.
			assigned.UserData = nil
		}
		q.GroupAssignment = append(q.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: assigned.AppendTo(nil)})
	}
	follows := m.assigns == nil && m.generation == s.generation && len(st.options) == 0
	s.begin(m, q, map[bool]string{true: "CompletingRebalance"}[follows])
}

// await waits for the answer of the actor, or of the member that "for" names.
func (s *side) await(st step) {
	s.until("the member has its answer", func() bool {
		s.collect()
		return s.members[cmp.Or(st.options["for"], st.actor)].waiting == nil
	})
}

func (s *side) heartbeat(st step) {
	s.ask(s.request(kmsg.Heartbeat, "%s", s.members[st.actor].fields(st)))
}

func (s *side) leave(st step) {
	m := cmp.Or(s.members[st.actor], &member{})
	who := kmsg.LeaveGroupRequestMember{MemberID: cmp.Or(st.options["as"], m.id)}
	if instance := cmp.Or(m.instance, st.options["instance"]+"~"); instance != "~" {
		who.InstanceID = &instance
	}
	if who.MemberID != "" || st.has("instance") {
		s.ask(&kmsg.LeaveGroupRequest{Group: s.prefix + "g", MemberID: who.MemberID,
			Members: []kmsg.LeaveGroupRequestMember{who}})
	}
}

func (s *side) commitFields(m *member, st step) string {
	s.meets("no assignment yet", m != nil && m.id != m.synced)
	return m.fields(st) + fmt.Sprintf(`, 'Topics':[{'Topic':%q, 'Partitions':[{'Partition':%d, 'Offset':%d,
		'LeaderEpoch':-1, 'Metadata':%q}]}]`, st.topic, st.partition, st.number("offset", 1),
		strings.Repeat("m", st.number("metadata", 1)))
}

// store commits an offset outside transactions.
func (s *side) store(st step) {
	s.ask(s.request(kmsg.OffsetCommit, "%s", s.commitFields(s.members[st.actor], st)))
}

func (s *side) offsets(st step) {
	asked := `'Group':'$g'`
	if !st.has("all") {
		asked += fmt.Sprintf(`, 'Topics':[{'Topic':%q, 'Partitions':[0, 1, 9]}]`, st.topic)
	}

	asker := `'MemberEpoch':-1`
	if m := s.members[st.actor]; m != nil {
		asker = fmt.Sprintf(`'MemberID':%q, 'MemberEpoch':%d`, cmp.Or(st.options["as"], m.id), m.epoch(st))
	}
	s.ask(s.request(kmsg.OffsetFetch, `'RequireStable':%t, %s, 'Groups':[{%[2]s, %s}]`, st.has("stable"), asked, asker))
}

func (s *side) describeGroup(step) { s.ask(s.request(kmsg.DescribeGroups, `'Groups':['$g']`)) }
