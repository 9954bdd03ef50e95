package broker

import (
	"github.com/waxwing-mq/waxwing/broker/internal/call"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Rights that requests need.
var (
	anybody     = session.Right{}
	filtered    = session.Right{} // the handler shows only what the caller may use
	publishing  = session.Publishing
	subscribing = session.Subscribing
	consuming   = session.Consuming
	managing    = session.Managing // TOPIC_CREATE with auto: publish is enough
	observing   = session.Right{Verb: policy.Observe}
	admin       = session.Right{Verb: policy.Admin}
	backup      = session.Right{Verb: policy.Backup}
	issuing     = session.Right{Verb: policy.Issue} // the handler checks the identity
	overseeing  = session.Overseeing
)

const always, never = session.LoggedAlways, session.LoggedNever

// operation is one row of the table.
type operation struct {
	right  session.Right
	logged session.Logged
	handle handler       // runs in the background
	inline inlineHandler // runs at once, for requests that are frequent or must keep their order
}

type inlineHandler func(c *Session, id uint64, m protocol.Message) error

type handler func(c *Session, id uint64, j cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error)

// requests is the one table of what clients may send: kind -> right -> handler. A handler runs only if
// the caller has the right, so the names in its request are valid.
var requests = map[protocol.Kind]operation{
	protocol.KindPublish:       {right: publishing, inline: inline(callerOf, (*session.Caller).Publish)},
	protocol.KindPlainPublish:  {right: publishing, inline: inline(callerOf, session.PlainPublish)},
	protocol.KindTopicResolve:  {right: publishing, handle: onWithAuthVersion((*session.Caller).ResolveTopics)},
	protocol.KindSchedule:      {right: publishing, inline: inline(callerOf, (*session.Caller).Schedule)},
	protocol.KindCredit:        {right: anybody, inline: inline(callerOf, (*session.Caller).Credit)},
	protocol.KindPing:          {right: anybody, inline: inline(callerOf, onPing)},
	protocol.KindPong:          {right: anybody, inline: func(*Session, uint64, protocol.Message) error { return nil }},
	protocol.KindSubscribe:     {right: subscribing, handle: onWithID(callerOf, (*session.Caller).Subscribe)},
	protocol.KindUnsubscribe:   {right: anybody, handle: on((*session.Caller).CloseStream)},
	protocol.KindTopicCreate:   {right: managing, handle: onWithAuthVersion(manage.CreateTopic)},
	protocol.KindTopicGet:      {right: session.Describing, handle: on(manage.GetTopic)},
	protocol.KindTopicList:     {right: filtered, handle: on(manage.ListTopics)},
	protocol.KindTopicAlter:    {right: managing, handle: onWithAuthVersion(manage.AlterTopic)},
	protocol.KindTopicDelete:   {right: managing, handle: onWithAuthVersion(manage.DeleteTopic)},
	protocol.KindTopicPurge:    {right: managing, handle: onWithAuthVersion(manage.PurgeTopic)},
	protocol.KindPolicyGet:     {right: admin, logged: never, handle: on(manage.GetPolicy)},
	protocol.KindPolicyApply:   {right: admin, handle: onWithAuthVersion(manage.ApplyPolicy)},
	protocol.KindPolicyExplain: {right: anybody, handle: on(manage.ExplainPolicy)},
	protocol.KindRevoke:        {right: admin, handle: onWithAuthVersion(manage.Revoke)},
	protocol.KindRevokeList:    {right: admin, logged: never, handle: on(manage.ListRevocations)},
	protocol.KindTokenList:     {right: overseeing, logged: never, handle: on(manage.ListTokens)},
	protocol.KindTokenRemove:   {right: overseeing, handle: onWithAuthVersion(manage.RemoveToken)},
	protocol.KindTokenCreate:   {right: issuing, logged: always, handle: onWithAuthVersion(manage.CreateToken)},
	protocol.KindCertList:      {right: overseeing, logged: never, handle: on(manage.ListCertificates)},
	protocol.KindWhoAmI:        {right: anybody, handle: on(manage.WhoAmI)},
	protocol.KindSnapshotOpen:  {right: backup, handle: onWithID(snapshotsOf, (*manage.Snapshots).Open)},
	protocol.KindSnapshotRead:  {right: backup, logged: never, handle: onWithID(snapshotsOf, (*manage.Snapshots).Read)},
	protocol.KindSnapshotClose: {right: backup, logged: never, handle: onWithID(snapshotsOf, (*manage.Snapshots).Close)},

	protocol.KindScheduleList:   {right: anybody, handle: on(manage.ListScheduled)}, // only the caller's own
	protocol.KindScheduleCancel: {right: anybody, logged: always, handle: onWithAuthVersion(manage.CancelScheduled)},

	protocol.KindTransactionList:  {right: filtered, handle: on(manage.ListTransactions)},
	protocol.KindTransactionAbort: {right: admin, handle: onWithAuthVersion(manage.AbortTransaction)},

	protocol.KindGroupCreate: {right: managing, handle: onWithAuthVersion(manage.CreateGroup)},
	protocol.KindGroupGet:    {right: session.DescribingGroup, handle: on(manage.GetGroup)},
	protocol.KindGroupList:   {right: filtered, handle: on(manage.ListGroups)},
	protocol.KindGroupPause:  {right: managing, handle: onWithAuthVersion(manage.PauseGroup)},
	protocol.KindGroupDelete: {right: session.ManagingGroup, handle: onWithAuthVersion(manage.DeleteGroup)},
	protocol.KindGroupReset:  {right: session.ManagingGroup, handle: onWithAuthVersion(manage.ResetGroup)},
	protocol.KindGroupAlter:  {right: managing, handle: onWithAuthVersion(manage.AlterGroup)},
	protocol.KindDeadList:    {right: consuming, handle: on(manage.ListDeadRecords)},
	protocol.KindDeadSettle:  {right: managing, handle: onWithAuthVersion(manage.SettleDeadRecords)},
	protocol.KindConsume:     {right: consuming, handle: onWithID(callerOf, (*session.Caller).Consume)},
	protocol.KindDemand:      {right: anybody, inline: inline(callerOf, (*session.Caller).Demand)},
	protocol.KindSettle:      {right: anybody, inline: inline(callerOf, (*session.Caller).Settle)},
	protocol.KindTake:        {right: consuming, inline: inline(callerOf, (*session.Caller).Take)},
	protocol.KindTakeSettle:  {right: consuming, handle: on((*session.Caller).SettleTaken)},

	protocol.KindRequest: {right: publishing, inline: inline(callsOf, (*call.Client).Request)},
	protocol.KindRespond: {right: session.Responding, handle: onWithID(callsOf, (*call.Client).Respond)},
	// answers a request assigned to the caller; the right is checked again
	protocol.KindAnswer: {right: anybody, inline: inline(callsOf, (*call.Client).Answer)},

	protocol.KindClusterStatus:   {right: observing, handle: on(manage.ClusterStatus)},
	protocol.KindClientList:      {right: observing, handle: onWithID(callsOf, (*call.Client).ListClients)},
	protocol.KindTrafficList:     {right: observing, handle: onWithID(callsOf, (*call.Client).ListTraffic)},
	protocol.KindMemberJoin:      {right: admin, handle: on(manage.AddMember)},
	protocol.KindMemberReplace:   {right: admin, handle: on(manage.ReplaceMember)},
	protocol.KindMemberRemove:    {right: admin, handle: on(manage.RemoveMember)},
	protocol.KindLeaderTransfer:  {right: admin, handle: on(manage.TransferLeadership)},
	protocol.KindClockAccept:     {right: admin, handle: on(manage.AcceptClock)},
	protocol.KindUpgradeFinalize: {right: admin, handle: on(manage.FinalizeUpgrade)},

	protocol.KindFence:     {right: anybody, logged: always, handle: onWithAuthVersion(manage.AddFence)}, // it is signed
	protocol.KindFenceGone: {right: admin, handle: onWithAuthVersion(manage.FenceGone)},
	protocol.KindUnfence:   {right: admin, handle: onWithAuthVersion(manage.Unfence)},

	protocol.KindStorageStatus:  {right: observing, handle: on(manage.StorageStatus)},
	protocol.KindStorageExtents: {right: observing, handle: on(manage.SegmentExtents)},
	protocol.KindStorageVerify:  {right: admin, handle: on(manage.VerifySegment)}, // it loads the disk
	protocol.KindStorageScrub:   {right: admin, handle: on(manage.Scrub)},
	protocol.KindStorageErase:   {right: admin, handle: on(manage.Erase)},
}

// on adapts a handler of one message type to the table.
func on[M protocol.Message](h func(*session.Caller, M) (protocol.Message, *request.Error)) handler {
	return func(c *Session, _ uint64, _ cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error) {
		return h(c.caller, m.(M))
	}
}

// onWithAuthVersion is like on, for a handler that proposes a command, which carries the version that authorised it.
func onWithAuthVersion[M protocol.Message](
	h func(*session.Caller, cluster.AuthVersion, M) (protocol.Message, *request.Error)) handler {
	return func(c *Session, _ uint64, j cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error) {
		return h(c.caller, j, m.(M))
	}
}

// onWithID is like on, for a handler that answers by itself. part returns the part of the connection that it belongs
// to.
func onWithID[P any, M protocol.Message](part func(*Session) P,
	h func(P, uint64, M) (protocol.Message, *request.Error)) handler {
	return func(c *Session, id uint64, _ cluster.AuthVersion, m protocol.Message) (protocol.Message, *request.Error) {
		return h(part(c), id, m.(M))
	}
}

func callerOf(c *Session) *session.Caller      { return c.caller }
func callsOf(c *Session) *call.Client          { return c.calls }
func snapshotsOf(c *Session) *manage.Snapshots { return c.snapshots }

// inline adapts a handler that runs in the reader to the table. part is as for onWithID.
func inline[P any, M protocol.Message](part func(*Session) P, h func(P, uint64, M) error) inlineHandler {
	return func(c *Session, id uint64, m protocol.Message) error { return h(part(c), id, m.(M)) }
}

// onPing answers at once.
func onPing(c *session.Caller, id uint64, m *protocol.Ping) error {
	c.Answer(id, &protocol.Pong{Payload: m.Payload}, nil)
	return nil
}
