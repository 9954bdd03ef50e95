package broker

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/nodequery"
	"github.com/waxwing-mq/waxwing/broker/internal/reqreply"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Rights that requests need.
var (
	anybody       = session.Right{}
	filtered      = session.Right{} // the handler shows only what the caller may use
	publishing    = session.Publishing
	subscribing   = session.Subscribing
	consuming     = session.Consuming
	managing      = session.Managing // For TOPIC_CREATE with auto, publish is enough.
	managingGroup = session.ManagingNativeGroup
	importing     = session.Importing
	observing     = session.Right{Verb: policy.Observe}
	admin         = session.Right{Verb: policy.Admin}
	backup        = session.Right{Verb: policy.Backup}
	issuing       = session.Right{Verb: policy.Issue} // The handler checks for which identity the caller may issue.
	overseeing    = session.Overseeing
)

// Short names for the resources that a request can make a node keep; see apierror.Keeps. Requests of group members
// count as records, because they can cause dead letters.
const memory, records, change = apierror.KeepsMemory, apierror.KeepsRecords, apierror.KeepsChange

const always, never = session.LoggedAlways, session.LoggedNever

// operation is one row of the table.
type operation struct {
	keeps  apierror.Keeps
	right  session.Right
	logged session.Logged
	handle handler       // runs in the background
	inline inlineHandler // runs at once, for requests that are frequent or must keep their order
}

type inlineHandler func(c *Session, id uint64, m protocol.Message) error

type handler func(s *Session, id uint64, auth cluster.AuthVersion,
	m protocol.Message) (protocol.Message, *apierror.Error)

// Request is what the table of requests declares about a kind.
type Request struct {
	Right session.Right  // the right that its sender needs
	Keeps apierror.Keeps // what it can make a node keep
}

// Requests returns every kind that a client may send. The tests of rights and limits are generated from it.
func Requests() map[protocol.Kind]Request {
	all := map[protocol.Kind]Request{}
	for kind, r := range requests {
		all[kind] = Request{Right: r.right, Keeps: r.keeps}
	}
	return all
}

// requests is the one table of what clients may send: kind -> right -> handler. A handler runs only if
// the caller has the right, so the names in its request are valid.
var requests = map[protocol.Kind]operation{
	protocol.KindPublish:      {keeps: records, right: publishing, inline: inline(callerOf, (*session.Caller).Publish)},
	protocol.KindPlainPublish: {keeps: records, right: publishing, inline: inline(callerOf, session.PlainPublish)},
	protocol.KindTopicResolve: {keeps: change, right: publishing,
		handle: onWithAuthVersion((*session.Caller).ResolveTopics)},
	protocol.KindSchedule: {keeps: records, right: publishing, inline: inline(callerOf, (*session.Caller).Schedule)},
	protocol.KindCredit:   {keeps: memory, right: anybody, inline: inline(callerOf, (*session.Caller).Credit)},
	protocol.KindPing:     {keeps: memory, right: anybody, inline: inline(callerOf, onPing)},
	protocol.KindPong: {keeps: memory, right: anybody,
		inline: func(*Session, uint64, protocol.Message) error { return nil }},
	protocol.KindTopicUnprotect: {keeps: change, right: managing,
		handle: onWithAuthVersion(manage.UnprotectTopic)},
	protocol.KindSubscribe: {keeps: memory, right: subscribing,
		handle: onWithID(callerOf, (*session.Caller).Subscribe)},
	protocol.KindUnsubscribe:   {keeps: records, right: anybody, handle: on((*session.Caller).CloseStream)},
	protocol.KindTopicCreate:   {keeps: change, right: managing, handle: onWithAuthVersion(manage.CreateTopic)},
	protocol.KindTopicGet:      {keeps: memory, right: session.Describing, handle: on(manage.GetTopic)},
	protocol.KindTopicList:     {keeps: memory, right: filtered, handle: on(manage.ListTopics)},
	protocol.KindTopicPreview:  {keeps: memory, right: managing, logged: never, handle: on(manage.PreviewTopic)},
	protocol.KindTopicAlter:    {keeps: change, right: managing, handle: onWithAuthVersion(manage.AlterTopic)},
	protocol.KindTopicDelete:   {keeps: change, right: managing, handle: onWithAuthVersion(manage.DeleteTopic)},
	protocol.KindTopicPurge:    {keeps: change, right: managing, handle: onWithAuthVersion(manage.PurgeTopic)},
	protocol.KindTopicDetach:   {keeps: change, right: managing, handle: onWithAuthVersion(manage.DetachGroup)},
	protocol.KindTopicCheck:    {keeps: memory, right: session.Checking, handle: onWithAuthVersion(manage.CheckTopic)},
	protocol.KindPolicyCheck:   {keeps: memory, right: admin, logged: never, handle: on(manage.CheckPolicy)},
	protocol.KindPolicyGet:     {keeps: memory, right: admin, logged: never, handle: on(manage.GetPolicy)},
	protocol.KindPolicyApply:   {keeps: change, right: admin, handle: onWithAuthVersion(manage.ApplyPolicy)},
	protocol.KindPolicyExplain: {keeps: memory, right: anybody, handle: on(manage.ExplainPolicy)},
	protocol.KindRevoke:        {keeps: change, right: admin, handle: onWithAuthVersion(manage.Revoke)},
	protocol.KindRevokeList:    {keeps: memory, right: admin, logged: never, handle: on(manage.ListRevocations)},
	protocol.KindTokenList:     {keeps: memory, right: overseeing, logged: never, handle: on(manage.ListTokens)},
	protocol.KindTokenRemove:   {keeps: change, right: overseeing, handle: onWithAuthVersion(manage.RemoveToken)},
	protocol.KindTokenCreate: {keeps: change, right: issuing, logged: always,
		handle: onWithAuthVersion(manage.CreateToken)},
	protocol.KindCertList:     {keeps: memory, right: overseeing, logged: never, handle: on(manage.ListCertificates)},
	protocol.KindWhoAmI:       {keeps: memory, right: anybody, handle: on(manage.WhoAmI)},
	protocol.KindSnapshotOpen: {keeps: change, right: backup, handle: onWithID(snapshotsOf, (*manage.Snapshots).Open)},
	protocol.KindSnapshotRead: {keeps: memory, right: backup, logged: never, handle: onWithID(snapshotsOf,
		(*manage.Snapshots).Read)},
	protocol.KindSnapshotClose: {keeps: memory, right: backup, logged: never, handle: onWithID(snapshotsOf,
		(*manage.Snapshots).Close)},

	protocol.KindImportBegin: {keeps: change, right: importing, logged: always,
		handle: onWithAuthVersion(manage.BeginImport)},
	protocol.KindImportPositions: {keeps: change, right: importing, handle: onWithAuthVersion(manage.StagePositions)},
	protocol.KindImportPlan:      {keeps: memory, right: importing, handle: on(manage.PlanImport)},
	protocol.KindImportAppend:    {keeps: records, right: importing, inline: inline(callerOf, session.AppendImport)},
	protocol.KindImportAbort:     {keeps: change, right: managing, handle: onWithAuthVersion(manage.AbortImport)},
	protocol.KindImportEnd: {keeps: change, right: importing, logged: always,
		handle: onWithAuthVersion(manage.EndImport)},

	protocol.KindScheduleList: {keeps: memory, right: anybody, handle: on(manage.ListScheduled)},
	// Without admin, a caller can cancel only its own records.
	protocol.KindScheduleCancel: {keeps: change, right: anybody, logged: always,
		handle: onWithAuthVersion(manage.CancelScheduled)},

	protocol.KindTransactionList:  {keeps: memory, right: filtered, handle: on(manage.ListTransactions)},
	protocol.KindTransactionAbort: {keeps: change, right: admin, handle: onWithAuthVersion(manage.AbortTransaction)},

	protocol.KindGroupCreate: {keeps: change, right: managingGroup, handle: onWithAuthVersion(manage.CreateGroup)},
	protocol.KindGroupGet:    {keeps: memory, right: session.DescribingGroup, handle: on(manage.GetGroup)},
	protocol.KindGroupList:   {keeps: memory, right: filtered, handle: on(manage.ListGroups)},
	protocol.KindGroupPause:  {keeps: change, right: managingGroup, handle: onWithAuthVersion(manage.PauseGroup)},
	protocol.KindGroupDelete: {keeps: change, right: session.ManagingGroup,
		handle: onWithAuthVersion(manage.DeleteGroup)},

	protocol.KindGroupPreview: {keeps: memory, right: session.CheckingGroup, handle: on(manage.PreviewGroup)},

	protocol.KindGroupReset: {keeps: change, right: session.ManagingGroup, handle: onWithAuthVersion(manage.ResetGroup)},
	protocol.KindGroupAlter: {keeps: change, right: managingGroup, handle: onWithAuthVersion(manage.AlterGroup)},
	protocol.KindDeadList:   {keeps: memory, right: consuming, handle: on(manage.ListDeadRecords)},
	protocol.KindDeadSettle: {keeps: change, right: managingGroup, handle: onWithAuthVersion(manage.SettleDeadRecords)},

	protocol.KindRecordGet:    {keeps: memory, right: session.Describing, handle: on(manage.GetRecordStatus)},
	protocol.KindRecordChange: {keeps: change, right: managingGroup, handle: on(manage.ChangeRecords)},
	protocol.KindConsume:      {keeps: records, right: consuming, handle: onWithID(callerOf, (*session.Caller).Consume)},
	protocol.KindDemand:       {keeps: memory, right: anybody, inline: inline(callerOf, (*session.Caller).Demand)},
	protocol.KindSettle:       {keeps: records, right: anybody, inline: inline(callerOf, (*session.Caller).Settle)},
	protocol.KindTake:         {keeps: records, right: consuming, inline: inline(callerOf, (*session.Caller).Take)},
	protocol.KindTakeSettle:   {keeps: records, right: consuming, handle: on((*session.Caller).SettleTaken)},

	protocol.KindRequest: {keeps: memory, right: publishing, inline: inline(callsOf, (*reqreply.Client).Request)},
	protocol.KindRespond: {keeps: memory, right: session.Responding,
		handle: onWithID(callsOf, (*reqreply.Client).Respond)},
	// ANSWER is for a request that was assigned to the caller. The handler checks the right again.
	protocol.KindAnswer: {keeps: memory, right: anybody, inline: inline(callsOf, (*reqreply.Client).Answer)},

	protocol.KindClusterStatus: {keeps: memory, right: observing, handle: on(manage.ClusterStatus)},
	protocol.KindClientList: {keeps: memory, right: observing,
		handle: onWithID(queriesOf, nodequery.Client.ListClients)},
	protocol.KindTrafficList: {keeps: memory, right: observing,
		handle: onWithID(queriesOf, nodequery.Client.ListTraffic)},
	protocol.KindMemberJoin:      {keeps: change, right: admin, handle: on(manage.AddMember)},
	protocol.KindMemberReplace:   {keeps: change, right: admin, handle: on(manage.ReplaceMember)},
	protocol.KindMemberRemove:    {keeps: change, right: admin, handle: on(manage.RemoveMember)},
	protocol.KindLeaderTransfer:  {keeps: change, right: admin, handle: on(manage.TransferLeadership)},
	protocol.KindClockAccept:     {keeps: change, right: admin, handle: on(manage.AcceptClock)},
	protocol.KindUpgradeFinalize: {keeps: change, right: admin, handle: on(manage.FinalizeUpgrade)},

	// Anybody may present a fence, because it is signed by an admin.
	protocol.KindFence: {keeps: change, right: anybody, logged: always, handle: onWithAuthVersion(manage.AddFence)},

	protocol.KindFenceGone: {keeps: change, right: admin, handle: onWithAuthVersion(manage.FenceGone)},
	protocol.KindUnfence:   {keeps: change, right: admin, handle: onWithAuthVersion(manage.Unfence)},

	protocol.KindTierGiveUp:    {keeps: change, right: admin, handle: onWithAuthVersion(manage.GiveUpRecords)},
	protocol.KindTierRemove:    {keeps: change, right: admin, handle: onWithAuthVersion(manage.RemoveClusterObjects)},
	protocol.KindArchiveResume: {keeps: change, right: admin, handle: onWithAuthVersion(manage.ResumeDeletions)},

	protocol.KindStorageStatus:  {keeps: memory, right: observing, handle: on(manage.StorageStatus)},
	protocol.KindStorageExtents: {keeps: memory, right: observing, handle: on(manage.SegmentExtents)},
	protocol.KindStorageVerify:  {keeps: change, right: admin, handle: on(manage.VerifySegment)}, // It strains the disk.
	protocol.KindStorageScrub:   {keeps: change, right: admin, handle: on(manage.Scrub)},
	protocol.KindStorageErase:   {keeps: change, right: admin, handle: on(manage.Erase)},
}

// on adapts a handler of one message type to the table.
func on[M protocol.Message](h func(*session.Caller, M) (protocol.Message, *apierror.Error)) handler {
	return func(s *Session, _ uint64, _ cluster.AuthVersion, m protocol.Message) (protocol.Message, *apierror.Error) {
		return h(s.caller, m.(M))
	}
}

// onWithAuthVersion is like on, for a handler that proposes a command, which carries the version that authorised it.
func onWithAuthVersion[M protocol.Message](
	h func(*session.Caller, cluster.AuthVersion, M) (protocol.Message, *apierror.Error)) handler {
	return func(s *Session, _ uint64, auth cluster.AuthVersion, m protocol.Message) (protocol.Message, *apierror.Error) {
		return h(s.caller, auth, m.(M))
	}
}

// onWithID is like on, for a handler that needs the request's id to answer by itself. part selects the handler's
// receiver from the session.
func onWithID[P any, M protocol.Message](part func(*Session) P,
	h func(P, uint64, M) (protocol.Message, *apierror.Error)) handler {
	return func(s *Session, id uint64, _ cluster.AuthVersion, m protocol.Message) (protocol.Message, *apierror.Error) {
		return h(part(s), id, m.(M))
	}
}

func callerOf(s *Session) *session.Caller      { return s.caller }
func callsOf(s *Session) *reqreply.Client      { return s.calls }
func queriesOf(s *Session) nodequery.Client    { return s.queries }
func snapshotsOf(s *Session) *manage.Snapshots { return s.snapshots }

// inline adapts a handler that runs in the reader to the table. part is as for onWithID.
func inline[P any, M protocol.Message](part func(*Session) P, h func(P, uint64, M) error) inlineHandler {
	return func(s *Session, id uint64, m protocol.Message) error { return h(part(s), id, m.(M)) }
}

// onPing answers at once.
func onPing(c *session.Caller, id uint64, m *protocol.Ping) error {
	c.Answer(id, &protocol.Pong{Payload: m.Payload}, nil)
	return nil
}
