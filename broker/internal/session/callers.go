package session

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// register adds a caller, or returns the limit that is reached.
func (n *Node) register(ctx context.Context, peer identity.Peer, t Transport) (*Caller, *apierror.Error) {
	// Clients without any right (unprivileged) share a small part of the connection limit, while nodes and admins (exempt)
	// may exceed it a little. A node without a valid policy cannot tell who has no right, so it calls nobody unprivileged.
	subject := n.Authority.Policy().For(string(peer.Principal))
	unprivileged := peer.Role == identity.RoleClient && n.Authority.Valid() && !subject.HasAnyRight()
	exempt := peer.Role == identity.RoleBroker || subject.Has(policy.Admin).Allow

	n.mu.Lock()
	defer n.mu.Unlock()

	if !n.hasRoomLocked(peer.Principal, unprivileged, exempt) {
		return nil, n.Limits.reached("connections", "close a connection first")
	}

	account, fail := n.Accounts.Connect(peer.Principal)
	if fail != nil {
		return nil, fail
	}
	if n.callers == nil {
		n.callers = map[*Caller]struct{}{}
	}

	c := newCaller(ctx, n, peer, account, t)
	c.unprivileged = unprivileged
	if unprivileged {
		n.unprivileged++
	}

	// A new connection waits for the read debt of its identity, or clients could escape the quota by reconnecting.
	if rate := c.rates().read.Bytes; rate > 0 {
		c.readTicket.Store(account.read.Take(rate, 0))
	}

	n.lastCaller++
	c.Lifetime = &Lifetime{caller: c, end: t.End, number: n.lastCaller}
	n.callers[c] = struct{}{}
	n.Metrics.Connections.Set(float64(len(n.callers)))
	return c, nil
}

// Shares of Limits.Connections.
const (
	unprivilegedDivisor = 16 // All identities without any right together get 1/16 of the limit.
	connectionsReserve  = 16 // Admins and nodes may exceed the limit by this, to revoke and to check health.
)

// hasRoomLocked reports whether an identity may open another connection. Once three quarters of the limit are in use,
// the identity must have fewer connections than are free, so that a few identities cannot take all.
func (n *Node) hasRoomLocked(p identity.Principal, unprivileged, exempt bool) bool {
	limit := n.Limits.Connections
	switch free := limit - len(n.callers); {
	case exempt:
		return free > -connectionsReserve
	case unprivileged && n.unprivileged > limit/unprivilegedDivisor:
		return false
	default:
		return free > limit/4 || n.Accounts.connections(p) < free
	}
}

// Disconnect undoes Connect.
func (l *Lifetime) Disconnect() {
	c := l.caller
	l.expiry.stop()
	c.removeStreams()
	n := c.Node

	n.mu.Lock()
	defer n.mu.Unlock()

	n.Accounts.Disconnect(c)
	delete(n.callers, c)
	if c.unprivileged {
		n.unprivileged--
	}
	n.Metrics.Connections.Set(float64(len(n.callers)))
}

// Callers lists the callers of all front ends.
func (n *Node) Callers() []*Caller {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.callers))
}

// WakeStreams lets the streams of all callers check their rights and look for records again.
func (n *Node) WakeStreams() {
	for _, c := range n.Callers() {
		c.WakeStreams()
	}
}

// WakeConcernedStreams is WakeStreams without the subscriptions and group members that a change does not concern.
func (n *Node) WakeConcernedStreams(change *authz.Change) {
	for _, c := range n.Callers() {
		c.wakeConcernedStreams(change)
	}
}

// Recheck checks the certificate of every caller again, and ends the sessions of those that are refused now.
func (n *Node) Recheck() {
	for _, c := range n.Callers() {
		err := n.Identity.Recheck(&c.Peer)
		refused, isRefused := errors.AsType[*identity.RefusedError](err)

		switch {
		case isRefused:
			c.Lifetime.refuse(apierror.FromIdentity(refused), string(refused.Reason), Printable(refused.Detail))
		case err != nil:
			c.Lifetime.end(apierror.FromIdentity(err))
		default:
			c.Lifetime.enforceRequirements() // The clock may have been set, which its timer does not notice.
		}
	}
	n.KafkaGroups.Recheck()
}

// EndWithoutQuorum ends all sessions except those that only ask for the status of the cluster.
func (n *Node) EndWithoutQuorum() {
	for _, c := range n.Callers() {
		if !c.Lifetime.statusOnly.Load() {
			c.Lifetime.end(authz.ErrNoQuorum)
		}
	}
}

// errFenced has the code with which clients of all protocols try the next server.
func errFenced(why error) *apierror.Error { return apierror.New(protocol.CodeNoQuorum, why.Error()) }

// EndFenced ends all sessions if this cluster is fenced. Administrators can connect again.
func (n *Node) EndFenced() {
	if why := n.Replica.Fenced(); why != nil {
		n.Logger.Warn("disconnecting all clients", "reason", why)
		for _, c := range n.Callers() {
			c.Lifetime.end(errFenced(why))
		}
	}
}

var errStalled = apierror.Rejected(protocol.CodeOverloaded,
	"this node's disk does not respond; connect to another node")

// EndIfStalled ends all sessions while the disk hangs. The node has closed its links then, and other nodes can serve.
func (n *Node) EndIfStalled() {
	if !n.Replica.Stalled() {
		return
	}
	for _, c := range n.Callers() {
		c.Lifetime.end(errStalled)
	}
}
