package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// StaleTries is how often a request is tried while the leader has a newer policy.
const StaleTries = 3

// Do sends a command to the leader and waits until this node has applied it, so that the caller's next request sees the
// change. auth is the version under which the request was authorised.
func (c *Caller) Do(auth cluster.AuthVersion, cmd []byte) (apply.Result, uint64, *apierror.Error) {
	release, fail := c.Admit(cmd)
	if fail != nil {
		return apply.Result{}, 0, fail
	}

	var index uint64 // A command that is certain to fail gets none, because it stays out of the log.
	var err error
	r, refused := c.Refuses(auth, cmd)
	if !refused {
		r, index, err = c.Node.Replica.SubmitAndWait(c.ctx, auth, cmd)
	}
	release()
	if err != nil && !errors.Is(err, cluster.ErrStaleAuth) {
		return r, index, apierror.From(c.Node.Logger, err)
	}

	// Wait even if the leader has refused the command as stale. This node then has the newer policy when the request is
	// tried again.
	if fail := c.After(index); fail != nil {
		if err != nil {
			return r, index, apierror.Rejected(fail.Code(), "this node is behind the leader; try again, or ask the leader")
		}

		// The outcome must not be "rejected", or clients would repeat the change.
		return r, index, apierror.Unknown(fail.Code(),
			"the leader has made the change, but this node has not applied it in time; check the result later, or "+
				"ask the leader")
	}

	if err != nil {
		return r, index, apierror.From(c.Node.Logger, err)
	}
	return r, index, apierror.FromResult(&r)
}

// Limits of Account.commands. The state machine needs up to about 0.3 µs for each byte of a command.
const (
	commandBytesMax    = 256 << 10
	costlyCommandBytes = commandBytesMax / 4
)

// Admit waits until the caller's identity may try or propose a command that is no publish. Call release when the
// command has its result.
//
// All identities share one queue, so this keeps one of them from putting minutes of work in front of the others. Admins
// never wait, so that the thief of their certificate cannot delay its revocation.
func (c *Caller) Admit(cmd []byte) (release func(), _ *apierror.Error) {
	if c.Subject().Has(policy.Admin).Allow {
		return func() {}, nil
	}

	if fail := c.paceCommand(len(cmd)); fail != nil {
		return nil, fail
	}

	bytes := min(len(cmd), commandBytesMax)
	if state.IsCostly(cmd) {
		bytes = max(bytes, costlyCommandBytes)
	}

	if c.Account.commands.Acquire(c.ctx, bytes) != nil {
		return nil, apierror.ErrShutdown.WithOutcome(protocol.OutcomeRejected)
	}
	return func() { c.Account.commands.Release(bytes) }, nil
}

// afterTimeout is how long a request waits for an index that the client has seen, or for the read index.
const afterTimeout = 5 * time.Second

// After waits until this node has applied an index, and puts the policy of that index in force. For AfterLinearizable
// it waits for everything that was acknowledged before the call.
func (c *Caller) After(index uint64) *apierror.Error {
	if index == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(c.ctx, afterTimeout)
	defer cancel()

	if index == protocol.AfterLinearizable {
		var err error
		if index, err = c.Node.Replica.ReadIndex(ctx); err != nil {
			return c.Node.unconfirmed(err)
		}
	}

	if err := c.Node.Replica.WaitApplied(ctx, index); err != nil {
		return apierror.New(protocol.CodeNotCaughtUp,
			"this node has not caught up with the log index that the request names; try again, or ask the leader")
	}

	c.Node.Authority.CatchUp()
	return nil
}

// unconfirmed is the answer to a linearizable read when no leader has confirmed the read index.
func (n *Node) unconfirmed(err error) *apierror.Error {
	if errors.Is(err, cluster.ErrShutdown) {
		return apierror.ErrShutdown
	}

	if !errors.Is(err, cluster.ErrUnconfirmed) { // The request's own context ended first.
		err = cluster.ErrUnconfirmed
	}

	return apierror.New(protocol.CodeNoQuorum,
		fmt.Sprintf("no linearizable (guaranteed up-to-date) response within %v: %v; try again, connect to another node, "+
			"or read the local state of this node", afterTimeout, err))
}
