package mux

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/activity"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Options describe the connection of a session.
type Options struct {
	RemoteAddr string
	Client     string // the name in the audit log and in the list of clients
}

// Session is the session of one connection. Its methods may be called by many goroutines.
type Session struct {
	inner      *broker.Session
	access     *session.Access
	ctx        context.Context
	cancel     context.CancelCauseFunc
	statusOnly bool
	sending    chan struct{} // a lock that is held while a request is passed to inner
	lastID     atomic.Uint64 // the last id given to a request or a stream
	out        output
}

// Open opens a session for a peer that has finished its handshake. A refusal is counted, audited and logged.
func Open(server *broker.Server, peer identity.Peer, o Options) (*Session, error) {
	s := &Session{sending: make(chan struct{}, 1), statusOnly: !server.Authority().Valid()}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.out = output{ctx: s.ctx, pending: map[uint64]*Pending{}, streams: map[uint64]*Stream{}}

	if fail := s.connect(server, peer, o); fail != nil {
		s.End(fail)
		server.Refused(o.RemoteAddr, &peer, fail)
		return nil, fail
	}

	s.access = s.inner.Caller().Access()
	s.inner.Caller().Lifetime.Begin()
	return s, nil
}

func (s *Session) connect(server *broker.Server, peer identity.Peer, o Options) (fail *apierror.Error) {
	t := session.Transport{RemoteAddr: o.RemoteAddr, Output: &s.out, End: s.End, ShareOf: s.out.shareOf}
	if s.inner, fail = server.Connect(s.ctx, peer, t); fail != nil {
		return fail
	}

	s.inner.Caller().ReadsPieces = true
	if fail = s.inner.Caller().Lifetime.Admit(s.ctx, o.Client, s.statusOnly); fail != nil {
		s.inner.Caller().Lifetime.Disconnect()
	}
	return fail
}

// Caller returns what a front end may use of the session's caller.
func (s *Session) Caller() *session.Access { return s.access }

// Activity returns the recent rates that the caller may see; see manage.Activity.
func (s *Session) Activity() activity.Report { return manage.Activity(s.inner.Caller()) }

// NearlyFullQueues is manage.NearlyFullQueues.
func (s *Session) NearlyFullQueues() []protocol.TopicInfo {
	return manage.NearlyFullQueues(s.inner.Caller())
}

// TopicGroups is manage.TopicGroups for the caller, who must have a right on the topic.
func (s *Session) TopicGroups(t topic.Name, yield func(manage.GroupLag) bool) {
	manage.TopicGroups(s.inner.Caller(), t, yield)
}

// SurveyGroups summarizes the groups that the caller may see; see manage.SurveyGroups.
func (s *Session) SurveyGroups(ctx context.Context, match func(topic.Name) bool) (*manage.GroupSurvey, error) {
	return manage.SurveyGroups(ctx, s.inner.Caller(), match)
}

// Context ends with the session. Its cause is an *apierror.Error, or context.Canceled if the client has left. The front
// end must then close the connection.
func (s *Session) Context() context.Context { return s.ctx }

// StatusOnly reports whether the session began on a node without a quorum. A lost quorum does not end such a session,
// so use it only to ask for the status of the cluster.
func (s *Session) StatusOnly() bool { return s.statusOnly }

// CheckQuorum fails while the caller's rights may be outdated.
func (s *Session) CheckQuorum() error {
	if s.statusOnly || !s.inner.Caller().Node.Authority.Valid() {
		return authz.ErrNoQuorum
	}
	return nil
}

// RequireLeader fails on a node without a leader; see authz.Authority.LeaderContext. If it succeeds, the session ends
// when the node loses its leader, until release is called.
func (s *Session) RequireLeader() (release func(), _ error) {
	leaderCtx := s.inner.Caller().Node.Authority.LeaderContext()
	if leaderCtx.Err() != nil {
		return nil, authz.ErrNoLeader
	}

	stop := context.AfterFunc(leaderCtx, func() { s.End(authz.ErrNoLeader) })
	return func() { stop() }, nil
}

// End ends the session's requests and streams with an error; nil means that the client left. It does not block.
func (s *Session) End(fail *apierror.Error) {
	if fail == nil {
		s.cancel(nil) // A nil *apierror.Error would be a cause.
		return
	}
	s.cancel(fail)
}

// Close ends the session, waits for its work and releases what it holds. Call it once.
func (s *Session) Close(t session.Traffic) {
	s.End(nil)
	s.sending <- struct{}{} // never released: no request may follow
	s.inner.Finish(func() session.Traffic { return t })
	s.inner.Caller().Lifetime.Disconnect()
}

// Reserve waits until a request of this size fits the identity's budget. Call it before the memory is allocated, and
// never while holding another reservation. ctx must end with the session.
func (s *Session) Reserve(ctx context.Context, bytes int) (release func(), err error) {
	keep, err := s.ReserveAtMost(ctx, bytes)
	if err != nil {
		return nil, err
	}
	return func() { keep(0) }, nil
}

// ReserveAtMost is Reserve for a request of unknown size. keep(n) lowers the reservation to n bytes, so keep(0) ends
// it.
func (s *Session) ReserveAtMost(ctx context.Context, bytes int) (keep func(bytes int), err error) {
	keep, err = s.inner.Caller().Input.Acquire(ctx, bytes)
	if errors.Is(err, session.ErrLargeWithoutRight) {
		return nil, err
	}
	if err != nil {
		return nil, s.interrupted(ctx, protocol.OutcomeRejected)
	}
	return keep, nil
}

// CountUnsent counts bytes as not read by the client, until sent is called.
func (s *Session) CountUnsent(bytes int) (sent func()) {
	unsent := s.inner.Caller().Unsent
	unsent.Add(bytes)
	return func() { unsent.Sent(bytes) }
}

// interrupted returns the error of a call that stopped waiting, because ctx or the session has ended. It wraps a
// *apierror.Error and the error of ctx.
func (s *Session) interrupted(ctx context.Context, outcome protocol.Outcome) error {
	code := protocol.CodeTimeout
	if outcome == protocol.OutcomeUnknown {
		code = protocol.CodeUnknownOutcome
	}
	fail := cmp.Or(apierror.As(context.Cause(s.ctx)), apierror.New(code, "the request was canceled, or its time ran out"))
	return errors.Join(fail.WithOutcome(outcome), ctx.Err())
}
