package session

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/authority"
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/identity"
)

// Transport is a front end's side of a session.
type Transport struct {
	RemoteAddr string
	Output     Output
	// End tells the client why its session is over, and cancels the session's context with that cause. It must not
	// block, and any goroutine may call it more than once.
	End func(*request.Error)
}

// Traffic is what a session has carried, as its front end counted it.
type Traffic struct{ Requests, ReceivedBytes, SentBytes uint64 }

// Connect registers a caller, or returns why it is refused. ctx ends with the connection, and its cause says why. The
// caller counts against the limits until Disconnect.
func (n *Node) Connect(ctx context.Context, peer identity.Peer, t Transport) (*Caller, *request.Error) {
	c, fail := n.register(ctx, peer, t)
	if fail != nil {
		return nil, fail
	}
	if err := n.Identity.Recheck(&c.Peer); err != nil { // a revocation since the handshake did not find the caller
		c.Disconnect()
		return nil, request.FromIdentity(err)
	}
	return c, nil
}

// Admit waits until a starting node is ready, at most until ctx ends, and refuses the caller if the node may not serve
// it. A statusOnly caller is admitted at once, and may ask for the status of the cluster even without a quorum.
func (c *Caller) Admit(ctx context.Context, client string, statusOnly bool) *request.Error {
	c.statusOnly.Store(statusOnly)
	if !statusOnly && (c.Node.Authority.Ready(ctx) != nil || !c.Node.Authority.Valid()) {
		return authority.ErrNoQuorum
	}
	if fail := c.scheduleExpiry(); fail != nil {
		return fail
	}
	c.client = Printable(client)
	c.admittedMs.Store(time.Now().UnixMilli())
	return nil
}

// Begin records that the session of an admitted caller starts.
func (c *Caller) Begin() {
	c.began = time.Now()
	c.Node.Logger.Debug("client connected", "identity", c.Peer.Principal, "client", c.client, "remote", c.RemoteAddr,
		"resumed", c.Peer.Resumed)
	c.Audit("connect", "client", c.client, "resumed", c.Peer.Resumed)
}

// Finish follows Begin once the context has ended. It waits for all requests and streams.
func (c *Caller) Finish(t Traffic) {
	c.work.Wait()
	c.auditEnd(t)
	c.Node.Logger.Debug("client gone", "identity", c.Peer.Principal, "remote", c.RemoteAddr,
		"reason", context.Cause(c.ctx))
}
