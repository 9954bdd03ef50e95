package session

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// stillAccepted returns the current version of policy and revocations, and whether they accept the caller's certificate
// and connection. It ignores whether the session has ended, because a publisher that wants no answer may have left.
func (c *Caller) stillAccepted() (cluster.AuthVersion, bool) {
	n := c.Node
	auth := n.Authority.Version()
	if known := c.accepted.Load(); known != nil && *known == auth {
		return auth, true
	}

	if _, fail := ValidUntil(n.Authority.Policy(), &c.Peer); fail != nil || n.Identity.Recheck(&c.Peer) != nil {
		return auth, false
	}

	c.accepted.Store(&auth)
	return auth, true
}

// recheck implements cluster.Recheck. When the leader has a newer policy or revocation list, it reports whether these
// still allow every batch in the command.
func (p *publication) recheck() (cluster.AuthVersion, bool) {
	auth, accepted := p.caller.stillAccepted()
	subject := p.caller.Subject()
	if p.transactionID != "" && !Transacting.Decide(subject, p.transactionID).Allow {
		return auth, false
	}
	if p.imported != "" && !Importing.Decide(subject, p.imported).Allow {
		return auth, false
	}
	return auth, accepted && !slices.ContainsFunc(p.targets, func(t target) bool {
		return t.fail == nil && !Publishing.Decide(subject, t.topic.Name).Allow
	})
}

// DoWithSameRights is Do for a request that cannot be authorised again from the start. If the leader refuses the
// command as stale, it repeats the command, provided that the newer policy gives the caller exactly the same rights.
func (c *Caller) DoWithSameRights(auth cluster.AuthVersion, cmd []byte) (apply.Result, uint64, *apierror.Error) {
	before := c.Node.Authority.Policy()
	// If the policy has changed since auth, the rights that allowed the request are not known any more.
	rightsKnown := before.Version() == auth.Policy

	for tries := 1; ; tries++ {
		r, index, fail := c.Do(auth, cmd)
		stale := fail != nil && fail.Code() == protocol.CodeStale
		if !stale || !rightsKnown || tries == StaleTries {
			return r, index, fail
		}

		var accepted bool
		auth, accepted = c.stillAccepted()
		oldRights := before.For(string(c.Peer.Principal)).Rights()
		if !accepted || !slices.EqualFunc(c.Subject().Rights(), oldRights, sameRight) {
			return r, index, fail
		}
	}
}

func sameRight(a, b policy.Right) bool {
	return a.Allow == b.Allow && a.Verb == b.Verb && a.Pattern == b.Pattern
}
