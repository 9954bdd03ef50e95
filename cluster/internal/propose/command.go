package propose

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// AuthVersion is the policy and the revocation list under which a request was allowed, on the node where its client is
// connected.
type AuthVersion struct {
	Policy      uint64 // version of the policy
	Revocations uint64 // version of the revocation list
}

// OlderThan says whether the policy or the revocation list has changed since.
func (v AuthVersion) OlderThan(now AuthVersion) bool {
	return v.Policy < now.Policy || v.Revocations < now.Revocations
}

// Done gets the answer to a command, exactly once, in log order: the result and the index of its entry, or an
// *OutcomeError. It must not block. With ErrStaleAuth the index is the entry that must be applied before the request is
// decided again.
type Done func(r apply.Result, index uint64, err error)

// Recheck authorizes a request again under the policy and revocation list that are now in force on this node, and
// returns their versions. It must not block. Any goroutine may call it until the command is answered.
type Recheck func() (_ AuthVersion, allowed bool)

// Reply is the answer to one command: the arguments of Done.
type Reply struct {
	Result apply.Result
	Index  uint64
	Err    error
}

// Failed returns the replies to n commands that ended with the same error.
func Failed(n int, err error) []Reply { return slices.Repeat([]Reply{{Err: err}}, n) }

// command is a command without an answer.
type command struct {
	data      []byte // encoded by package state
	done      Done
	since     time.Time
	anyLeader bool        // set by Submit; if false, only this node may append the command
	auth      AuthVersion // valid only if anyLeader is set
	recheck   Recheck     // if nil, the command fails when the leader has a newer AuthVersion
	stale     bool        // the leader has rejected it with ErrStaleAuth

	fence *leader.Fence // if set, the command is not forwarded once this node was fenced since
}

// recheckPause is the interval at which renew checks whether this node has a newer AuthVersion.
const recheckPause = 2 * time.Millisecond

// renew waits until this node has a newer AuthVersion, and authorizes the command under it. If the command is now
// forbidden, or no newer version comes in time, it keeps its old version and loses its recheck. The leader then rejects
// it, which keeps the answers in order.
func (c *command) renew(ctx context.Context) {
	c.stale = false
	for ; c.recheck != nil && ctx.Err() == nil; tick.Pause(ctx, recheckPause) {
		switch now, allowed := c.recheck(); {
		case allowed && c.auth.OlderThan(now):
			c.auth = now
			return
		case !allowed || time.Since(c.since) > leaderWait:
			c.recheck = nil
			return
		}
	}
}

func (c *command) size() int { return len(c.data) + commandOverhead }

// AwaitReply starts a call and waits for its answer. If ctx ends first the outcome is unknown.
func AwaitReply(ctx context.Context, call func(Done)) (apply.Result, uint64, error) {
	answered := make(chan Reply, 1)
	call(func(r apply.Result, index uint64, err error) { answered <- Reply{r, index, err} })
	select {
	case a := <-answered:
		return a.Result, a.Index, a.Err
	case <-ctx.Done():
		return apply.Result{}, 0, UnknownAfter(context.Cause(ctx))
	}
}
