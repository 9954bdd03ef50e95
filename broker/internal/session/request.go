package session

import (
	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// requestsMax is how many requests of one caller are handled at once, not counting publishes.
const requestsMax = 16

// Rule says how one kind of request is authorised and audited.
type Rule struct {
	Right  Right
	Logged Logged
}

// Handler does the work of one request, which was authorised under the version auth. If it returns neither an answer
// nor an error, it has answered by itself.
type Handler func(auth cluster.AuthVersion) (protocol.Message, *apierror.Error)

// allowedWithoutQuorum are the requests that a status-only caller may send while the node serves nobody. CREDIT and
// DEMAND have no answer, and get no delivery then.
var allowedWithoutQuorum = map[protocol.Kind]bool{
	protocol.KindClusterStatus: true, protocol.KindPing: true, protocol.KindPong: true, protocol.KindCredit: true,
	protocol.KindDemand: true,
}

// Accept counts a request and reports whether this node may serve it now. If not, Accept has answered it.
func (c *Caller) Accept(kind protocol.Kind, id uint64) bool {
	c.Node.Metrics.Requests.WithLabelValues(kind.String()).Inc()

	// The status is served without a quorum, under the policy and revocations on this node's disk. These may have changed
	// since the caller was admitted.
	if kind == protocol.KindClusterStatus {
		if fail := c.Node.Authority.CheckDisk(&c.Peer); fail != nil {
			c.Answer(id, nil, fail)
			return false
		}
	}

	if allowedWithoutQuorum[kind] || c.Node.Authority.Valid() {
		return true
	}

	c.Answer(id, nil, authz.ErrNoQuorum.WithOutcome(protocol.OutcomeRejected))
	return false
}

// Serve authorises, handles, audits and answers an accepted request in the background. It waits while the caller has
// requestsMax requests open, and returns an error only if the session has ended.
func (r Rule) Serve(c *Caller, id uint64, m protocol.Message, h Handler) error {
	select {
	case c.requests <- struct{}{}:
	case <-c.ctx.Done():
		return c.ctx.Err()
	}

	c.work.Go(func() {
		defer func() { <-c.requests }()

		existed := c.exists(m)

		// After CodeStale this node has caught up, so the next try is authorised under the leader's policy.
		answer, d, fail := r.handle(c, m, h)
		for tries := 1; fail != nil && fail.Code() == protocol.CodeStale && tries < StaleTries; tries++ {
			answer, d, fail = r.handle(c, m, h)
		}

		r.auditChange(c, m, answer, existed, d, fail)
		if answer != nil || fail != nil {
			c.Answer(id, answer, fail)
		}
	})

	return nil
}

// handle waits for the index that a request names, authorises it and runs it. The decision is for the audit log.
func (r Rule) handle(c *Caller, m protocol.Message, h Handler) (protocol.Message, policy.Decision, *apierror.Error) {
	var d policy.Decision
	if read, ok := m.(protocol.ReadRequest); ok {
		if fail := c.After(read.AfterIndex()); fail != nil {
			return nil, d, fail
		}
	}

	// Take the version before the check. If the policy changes in between, the command is then refused as stale.
	auth := c.Node.Authority.Version()
	d, fail := r.admit(c, m)
	if fail != nil {
		return nil, d, fail
	}

	answer, fail := h(auth)
	return answer, d, fail
}

// admit authorises a request. If the request is a change, it also checks the identity's daily limit of changes.
func (r Rule) admit(c *Caller, m protocol.Message) (policy.Decision, *apierror.Error) {
	d, fail := c.Authorize(r.Right, m)
	if fail == nil && r.changes() && eventOf(c, m) == audit.Change && !c.exists(m) {
		fail = c.MayChange()
	}
	return d, fail
}
