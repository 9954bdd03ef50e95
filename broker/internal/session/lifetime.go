package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// Lifetime takes a caller from admission to disconnection. Front ends use it; handlers do not.
type Lifetime struct {
	caller     *Caller
	end        func(*apierror.Error)
	statusOnly atomic.Bool // The caller stays connected while the node has no quorum.
	refused    sync.Once   // Makes refuse log only once.
	began      time.Time
	expiry     expiry
	number     uint64       // rises with each caller of the node
	client     string       // the program's name, as it calls itself
	admittedMs atomic.Int64 // Unix time of admission, or 0 before. Once it is set, client does not change.
}

// Transport is a front end's side of a session.
type Transport struct {
	RemoteAddr string
	Output     Output
	// End tells the client why its session is over, and cancels the session's context with that cause. It must not
	// block, and any goroutine may call it more than once.
	End func(*apierror.Error)
	// ShareOf returns the share in which Output counts the messages of a stream. If it is nil or returns nil, that is
	// Caller.Unsent.
	ShareOf func(stream uint64) *Share
}

// Traffic is what a session has carried, as its front end counted it.
type Traffic struct{ Requests, ReceivedBytes, SentBytes uint64 }

// Connect registers a caller, or returns why it is refused. ctx ends with the connection, and its cause says why. The
// caller counts against the limits until Disconnect.
func (n *Node) Connect(ctx context.Context, peer identity.Peer, t Transport) (*Caller, *apierror.Error) {
	c, fail := n.register(ctx, peer, t)
	if fail != nil {
		return nil, fail
	}

	// A revocation between the handshake and the registration has missed this caller. Node.Recheck sees later ones.
	if err := n.Identity.Recheck(&c.Peer); err != nil {
		c.Lifetime.Disconnect()
		return nil, apierror.FromIdentity(err)
	}
	return c, nil
}

// Admit waits until a starting node is ready, at most until ctx ends, and refuses the caller if the node may not serve
// it. A statusOnly caller is admitted at once, and may ask for the status of the cluster even without a quorum.
func (l *Lifetime) Admit(ctx context.Context, client string, statusOnly bool) *apierror.Error {
	c := l.caller
	l.statusOnly.Store(statusOnly)
	if fail := l.checkQuorum(ctx); fail != nil {
		return fail
	}

	// A fenced cluster has been replaced by another one. Only admins and observers may still connect.
	if s, err := c.Subject(), c.Node.Replica.Fenced(); err != nil && !s.Has(policy.Admin).Allow &&
		!s.Has(policy.Observe).Allow {
		return errFenced(err)
	}

	if fail := l.scheduleExpiry(); fail != nil {
		return fail
	}

	l.client = Printable(client)
	l.admittedMs.Store(time.Now().UnixMilli())
	return nil
}

func (l *Lifetime) checkQuorum(ctx context.Context) *apierror.Error {
	a := l.caller.Node.Authority
	if l.statusOnly.Load() {
		return a.CheckDisk(&l.caller.Peer)
	}
	return a.Await(ctx, &l.caller.Peer)
}

// Begin records that the session of an admitted caller starts.
func (l *Lifetime) Begin() {
	c := l.caller
	l.began = time.Now()
	c.Node.Logger.Debug("client connected", "identity", c.Peer.Principal, "client", l.client, "remote", c.RemoteAddr,
		"resumed", c.Peer.Resumed)
	c.Audit("connect", "client", l.client, "resumed", c.Peer.Resumed)
}

// refuse ends the session because its certificate is not accepted any more. It logs only the first reason.
func (l *Lifetime) refuse(fail *apierror.Error, reason, detail string) {
	c := l.caller
	l.refused.Do(func() {
		c.Node.Logger.Warn("connection ended", "identity", c.Peer.Principal, "remote", c.RemoteAddr, "reason", reason,
			"detail", detail, "do", "nothing on this node; the client needs a certificate that is valid and meets the policy")
	})
	l.end(fail)
}

// Finish waits for all requests and streams, and audits the end of the session. Call it after Begin, once the context
// has ended.
func (l *Lifetime) Finish(t Traffic) {
	c := l.caller
	c.work.Wait()
	l.auditEnd(t)
	c.Node.Logger.Debug("client gone", "identity", c.Peer.Principal, "remote", c.RemoteAddr,
		"reason", context.Cause(c.ctx))
}
