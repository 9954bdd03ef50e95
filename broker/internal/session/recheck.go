package session

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// stillAccepted returns the versions in force, and whether they accept the caller's certificate and connection. It does
// not ask whether the session has ended: a publisher that wants no answer may have left.
func (c *Caller) stillAccepted() (cluster.AuthVersion, bool) {
	n, j := c.Node, c.Node.Authority.Version()
	if known := c.accepted.Load(); known != nil && *known == j {
		return j, true
	}
	if _, fail := ValidUntil(n.Authority.Policy(), &c.Peer); fail != nil || n.Identity.Recheck(&c.Peer) != nil {
		return j, false
	}
	c.accepted.Store(&j)
	return j, true
}

// recheck is the cluster.Recheck of a publish to the targets that have no error.
func (p *publication) recheck() (cluster.AuthVersion, bool) {
	j, accepted := p.c.stillAccepted()
	subject := p.c.Subject()
	if p.transactionID != "" && !Transacting.Decide(subject, p.transactionID).Allow {
		return j, false
	}
	return j, accepted && !slices.ContainsFunc(p.targets, func(t target) bool {
		return t.fail == nil && !Publishing.Decide(subject, t.topic.Name).Allow
	})
}

// DoWithSameRights is Do for a request that is not handled again if the leader has newer versions. It repeats the
// command as long as these leave the caller the same rights.
func (c *Caller) DoWithSameRights(auth cluster.AuthVersion, cmd []byte) (state.Result, uint64, *apierror.Error) {
	before := c.Node.Authority.Policy()
	for known, tries := before.Version() == auth.Policy, 1; ; tries++ {
		r, index, fail := c.Do(auth, cmd)
		if fail == nil || fail.Code() != protocol.CodeStale || !known || tries == StaleTries {
			return r, index, fail
		}
		var accepted bool
		if auth, accepted = c.stillAccepted(); !accepted || !slices.EqualFunc(c.Subject().Rights(),
			before.For(string(c.Peer.Principal)).Rights(), sameRight) {
			return r, index, fail
		}
	}
}

func sameRight(a, b policy.Right) bool {
	return a.Allow == b.Allow && a.Verb == b.Verb && a.Pattern == b.Pattern
}
