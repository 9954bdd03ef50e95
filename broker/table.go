package broker

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/authority"
	"github.com/waxwing-mq/waxwing/broker/call"
	"github.com/waxwing-mq/waxwing/broker/manage"
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/broker/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// right is the verb that a request needs. Verbs with a resource are decided by the handler's
// call of allowed, once it knows the name; the others here, before the handler runs.
type right struct {
	verb  policy.Verb
	needs bool // false: every identified client may
	named bool // the verb is on a name in the request
}

var (
	anybody     = right{}
	publishing  = right{policy.Publish, true, true}
	subscribing = right{policy.Subscribe, true, true}
	consuming   = right{policy.Consume, true, true}
	managing    = right{policy.Manage, true, true}
	observing   = right{policy.Observe, true, false}
	admin       = right{policy.Admin, true, false}
)

// operation is one row of the table.
type operation struct {
	right  right
	logged logged
	// handle answers a request. It runs beside the reader, at most requestsMax at once. j is at most what the request
	// is judged by.
	handle handler
	// inline runs in the reader, for what is hot or must keep its order. It gets the frame's body.
	inline func(c *conn, body []byte) error
}

type handler func(c *conn, id uint64, j cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error)

// requests is the one table of what clients may send: kind -> right -> handler.
var requests = map[protocol.Kind]operation{
	protocol.KindPublish:       {right: publishing, inline: (*conn).onPublish},
	protocol.KindPublishAtomic: {right: publishing, inline: inline(callerOf, (*session.Caller).PublishAtomic)},
	protocol.KindSchedule:      {right: publishing, inline: inline(callerOf, (*session.Caller).Schedule)},
	protocol.KindCredit:        {right: anybody, inline: inline(callerOf, (*session.Caller).Credit)},
	protocol.KindPing:          {right: anybody, inline: (*conn).onPing},
	protocol.KindPong:          {right: anybody, inline: func(*conn, []byte) error { return nil }},
	protocol.KindSubscribe:     {right: subscribing, handle: onWithID(callerOf, (*session.Caller).Subscribe)},
	protocol.KindUnsubscribe:   {right: anybody, handle: on((*session.Caller).CloseStream)},
	protocol.KindTopicCreate:   {right: managing, handle: onJudged(manage.CreateTopic)},
	protocol.KindTopicGet:      {right: right{policy.Manage, false, true}, handle: on(manage.GetTopic)},
	protocol.KindTopicList:     {right: right{policy.Manage, false, true}, handle: on(manage.ListTopics)},
	protocol.KindTopicAlter:    {right: managing, handle: onJudged(manage.AlterTopic)},
	protocol.KindTopicDelete:   {right: managing, handle: onJudged(manage.DeleteTopic)},
	protocol.KindPolicyGet:     {right: admin, logged: never, handle: on(manage.GetPolicy)},
	protocol.KindPolicyApply:   {right: admin, handle: onJudged(manage.ApplyPolicy)},
	protocol.KindPolicyExplain: {right: anybody, handle: on(manage.ExplainPolicy)},
	protocol.KindRevoke:        {right: admin, handle: onJudged(manage.Revoke)},
	protocol.KindRevokeList:    {right: admin, logged: never, handle: on(manage.ListRevocations)},
	protocol.KindWhoAmI:        {right: anybody, handle: on(manage.WhoAmI)},
	protocol.KindSnapshotOpen:  {right: admin, handle: onWithID(snapshotsOf, (*manage.Snapshots).Open)},
	protocol.KindSnapshotRead:  {right: admin, logged: never, handle: onWithID(snapshotsOf, (*manage.Snapshots).Read)},
	protocol.KindSnapshotClose: {right: admin, logged: never, handle: onWithID(snapshotsOf, (*manage.Snapshots).Close)},

	protocol.KindScheduleList:   {right: anybody, handle: on(manage.ListScheduled)}, // their own
	protocol.KindScheduleCancel: {right: anybody, logged: always, handle: onJudged(manage.CancelScheduled)},

	protocol.KindGroupCreate: {right: managing, handle: onJudged(manage.CreateGroup)},
	protocol.KindGroupGet:    {right: consuming, handle: on(manage.GetGroup)},
	protocol.KindGroupList:   {right: right{policy.Consume, false, true}, handle: on(manage.ListGroups)},
	protocol.KindGroupPause:  {right: managing, handle: onJudged(manage.PauseGroup)},
	protocol.KindGroupDelete: {right: managing, handle: onJudged(manage.DeleteGroup)},
	protocol.KindGroupReset:  {right: managing, handle: onJudged(manage.ResetGroup)},
	protocol.KindGroupAlter:  {right: managing, handle: onJudged(manage.AlterGroup)},
	protocol.KindDeadList:    {right: consuming, handle: on(manage.ListDeadRecords)},
	protocol.KindDeadSettle:  {right: managing, handle: onJudged(manage.SettleDeadRecords)},
	protocol.KindConsume:     {right: consuming, handle: onWithID(callerOf, (*session.Caller).Consume)},
	protocol.KindSettle:      {right: anybody, inline: inline(callerOf, (*session.Caller).Settle)},

	protocol.KindRequest: {right: publishing, inline: inline(callsOf, (*call.Client).Request)},
	protocol.KindRespond: {right: consuming, handle: onWithID(callsOf, (*call.Client).Respond)},
	// to a request that it has; the right is checked again
	protocol.KindAnswer: {right: anybody, inline: inline(callsOf, (*call.Client).Answer)},

	protocol.KindClusterStatus:  {right: observing, handle: on(manage.ClusterStatus)},
	protocol.KindClientList:     {right: observing, handle: onWithID(connOf, (*conn).listClients)},
	protocol.KindMemberJoin:     {right: admin, handle: on(manage.AddMember)},
	protocol.KindMemberRemove:   {right: admin, handle: on(manage.RemoveMember)},
	protocol.KindLeaderTransfer: {right: admin, handle: on(manage.TransferLeadership)},
	protocol.KindClockAccept:    {right: admin, handle: on(manage.AcceptClock)},

	protocol.KindStorageStatus:  {right: observing, handle: on(manage.StorageStatus)},
	protocol.KindStorageExtents: {right: observing, handle: on(manage.SegmentExtents)},
	protocol.KindStorageVerify:  {right: admin, handle: on(manage.VerifySegment)}, // it costs the disk's time
	protocol.KindStorageScrub:   {right: admin, handle: on(manage.Scrub)},
}

// on gives a handler of one message type the table's shape.
func on[M protocol.Message](h func(*session.Caller, M) (protocol.Message, *request.Error)) handler {
	return func(c *conn, _ uint64, _ cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error) {
		return h(c.caller, m.(M))
	}
}

// onJudged is on for a handler that changes something: the leader asks by what the right to do so was judged.
func onJudged[M protocol.Message](
	h func(*session.Caller, cluster.AuthVersion, M) (protocol.Message, *request.Error)) handler {
	return func(c *conn, _ uint64, j cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error) {
		return h(c.caller, j, m.(M))
	}
}

// onWithID is on for a handler that answers by itself. part returns the part of the connection that it belongs to.
func onWithID[P any, M protocol.Message](part func(*conn) P,
	h func(P, uint64, M) (protocol.Message, *request.Error)) handler {
	return func(c *conn, id uint64, _ cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error) {
		return h(part(c), id, m.(M))
	}
}

func connOf(c *conn) *conn                  { return c }
func callerOf(c *conn) *session.Caller      { return c.caller }
func callsOf(c *conn) *call.Client          { return c.calls }
func snapshotsOf(c *conn) *manage.Snapshots { return c.snapshots }

// inline gives a handler that runs in the reader the table's shape. part is as for onWithID.
func inline[P any, M protocol.Message](part func(*conn) P, h func(P, uint64, M) error) func(*conn, []byte) error {
	return func(c *conn, body []byte) error {
		id, m, err := protocol.Decode(body)
		if err != nil {
			return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
		}
		return h(part(c), id, m.(M))
	}
}

// onPublish is inline(callerOf, (*session.Caller).Publish), but decodes into the same message each time.
func (c *conn) onPublish(body []byte) error {
	id, err := protocol.DecodePublish(body, &c.publish)
	if err != nil {
		return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
	}
	return c.caller.Publish(id, &c.publish)
}

// onPing answers at once.
func (c *conn) onPing(body []byte) error {
	id, m, err := protocol.Decode(body)
	if err != nil {
		return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
	}
	c.out.Push(&protocol.Pong{Payload: m.(*protocol.Ping).Payload}, id)
	return nil
}

// dispatch looks a frame up and runs it. An error ends the connection.
func (c *conn) dispatch(body []byte) error {
	kind, id, err := protocol.Peek(body)
	if err != nil {
		return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
	}
	r, ok := requests[kind]
	if !ok {
		return c.unknownKind(kind, id)
	}
	c.s.node.Metrics.Requests.WithLabelValues(kind.String()).Inc()
	if !allowedWithoutQuorum[kind] && !c.s.node.Authority.Valid() {
		c.caller.Answer(id, nil, &request.Error{Code: authority.ErrNoQuorum.Code, Outcome: protocol.OutcomeRejected,
			Text: authority.ErrNoQuorum.Text})
		return nil
	}
	if r.inline != nil {
		return r.inline(c, body)
	}
	_, m, err := protocol.Decode(body)
	if err != nil {
		return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
	}
	select {
	case c.slots <- struct{}{}:
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
	c.work.Go(func() {
		defer func() { <-c.slots }()
		answer, d, fail := c.handle(&r, id, m)
		for tries := 1; fail != nil && fail.Code == protocol.CodeStale && tries < session.StaleTries; tries++ {
			answer, d, fail = c.handle(&r, id, m)
		}
		if r.changes() {
			c.auditChange(m, d, fail)
		}
		if answer != nil || fail != nil {
			c.caller.Answer(id, answer, fail)
		}
	})
	return nil
}

// handle decides on a request and handles it, once this node has applied what it asks for. The decision is for the
// audit log.
func (c *conn) handle(r *operation, id uint64, m protocol.Message) (_ protocol.Message, d policy.Decision,
	fail *request.Error) {
	if fail := c.caller.After(afterOf(m)); fail != nil {
		return nil, d, fail
	}
	j := c.s.node.Authority.Version()
	if r.right.needs && !r.right.named {
		if fail := c.caller.Has(r.right.verb); fail != nil {
			return nil, d, fail
		}
	}
	if r.changes() {
		d = c.decide(r.right, m)
	}
	answer, fail := r.handle(c, id, j, m)
	return answer, d, fail
}

// afterOf is the index that a request wants to see applied, 0 = none.
func afterOf(m protocol.Message) uint64 {
	switch m := m.(type) {
	case *protocol.Subscribe:
		return m.After
	case *protocol.TopicGet:
		return m.After
	case *protocol.TopicList:
		return m.After
	case *protocol.GroupGet:
		return m.After
	case *protocol.GroupList:
		return m.After
	case *protocol.Consume:
		return m.After
	case *protocol.DeadList:
		return m.After
	case *protocol.ScheduleList:
		return m.After
	case *protocol.PolicyGet:
		return m.After
	case *protocol.RevokeList:
		return m.After
	}
	return 0
}

// unknownKind answers a kind that clients do not send. A kind of a later version is an
// error answer; a frame that only brokers send ends the connection.
func (c *conn) unknownKind(kind protocol.Kind, id uint64) error {
	if kind.Known() {
		return &request.Error{Code: protocol.CodeMalformed,
			Text: fmt.Sprintf("clients must not send a %v frame", kind)}
	}
	c.caller.Answer(id, nil, &request.Error{Code: protocol.CodeUnsupported,
		Text: fmt.Sprintf("protocol version %d has no frame kind %d", protocol.Version, kind)})
	return nil
}
