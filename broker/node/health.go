package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// checks returns the conditions of readiness. HTTPS serves before the other parts exist, so each check must cope with a
// missing part.
func (n *Node) checks() []web.Check {
	return []web.Check{
		{Name: "replica", Func: func(context.Context) error { return n.replicaError() }},
		{Name: "clients", Func: func(context.Context) error { return n.clientsError() }},
		{Name: "storage", Func: func(context.Context) error {
			if s := n.opened.Load(); s != nil {
				return cmp.Or(s.Log.Scrubber.CheckSegments(), s.Replica.Blocked())
			}
			return nil // The check "replica" reports this.
		}},
		{Name: "policy", Func: func(context.Context) error {
			if a := n.authority(); a != nil {
				return a.PolicyError()
			}
			return nil // The check "clients" reports this.
		}},
		{Name: "certificate", Func: func(context.Context) error { return n.certificateError() }},
	}
}

// readinessError returns the error of the first check that fails.
func (n *Node) readinessError() error {
	for _, c := range n.checks() {
		if err := c.Func(context.Background()); err != nil {
			return err
		}
	}
	return nil
}

// replicaError says what the replica waits for, and what the operator can do. It returns nil if the replica is ready.
func (n *Node) replicaError() error {
	store := n.opened.Load()
	a := n.authority()
	if store == nil && len(n.identity.UnfetchedListURLs()) > 0 {
		return errors.New(waitingForListsText)
	}
	if store == nil {
		return errors.New("storage and the Raft log are being opened")
	}

	status := store.Replica.Status()
	member := status.Ready && (store.Replica.Votes() || store.Replica.View().IsStandby(status.Node))

	// A member stays ready during an election. A missing leader counts only once the node has stopped serving clients.
	stoppedServing := a != nil && !a.Valid() && a.Started()
	switch advice := store.Replica.Advice(); {
	case member && !stoppedServing:
		return nil
	case store.Replica.IsSlowFollower():
		return errors.New("the disk is much slower than the leader's, so other nodes serve the clients; check the disk")
	case store.Replica.IsLagging() && status.Ready && status.Stuck == nil:
		return errors.New("the node is far behind the leader, so other nodes serve the clients; check its disk and its " +
			"network")
	case status.Leader == "" && advice != "":
		return errors.New("no leader: " + advice)
	case status.Leader == "" && status.Last == 0:
		return errors.New("the log is empty: the node waits for the others of cluster.join, or to be added to a " +
			"cluster; start them all, or run 'waxwing cluster join'; its own log names the nodes that it cannot reach")
	case status.Leader == "" && n.options.Peers != nil:
		return errors.New("no leader: a majority of the voters must run and reach each other's peer port; 'waxwing " +
			"cluster status' shows which do not respond")
	case status.Stuck != nil:
		return fmt.Errorf("the node cannot catch up: %w", status.Stuck)
	case status.AwaitsVersion:
		return cluster.ErrFirstVersion
	case !status.Ready:
		return errors.New("the log is being replayed; 'waxwing cluster status' shows the progress")
	case !member:
		return errors.New("the node does not vote yet: it is catching up; 'waxwing cluster status' shows the progress")
	}

	return nil // The replica is fine. The check "clients" reports why the node does not serve.
}

// clientsError says why clients are not served. An election does not count, because writes wait up to 10 s for a
// leader.
func (n *Node) clientsError() error {
	if a := n.authority(); a != nil {
		return cmp.Or(a.Quorum(), n.opened.Load().Replica.Fenced(), n.kafkaPortError())
	}
	return errors.New("clients are not served yet")
}

func (n *Node) certificateError() error {
	if end := n.identity.Status().NotAfter; time.Now().After(end) {
		return fmt.Errorf("the node's certificate ended at %s; renew it or replace its files",
			end.UTC().Format("2006-01-02T15:04:05.000Z07:00"))
	}
	if err := n.identity.CheckPeriod(false); err != nil {
		return fmt.Errorf("%w; %s", err, clockAdvice)
	}
	return nil
}

var (
	errOpening = apierror.New(protocol.CodeNoQuorum, "the node is starting")
	errWaiting = apierror.New(protocol.CodeNoQuorum, waitingText)
)

// policyFor is the policy that decides whether a client may read metrics and health.
func (n *Node) policyFor(client *identity.Peer) (*policy.Policy, *apierror.Error) {
	b := n.serving.Load()
	if b == nil {
		if n.certificateError() != nil {
			return nil, errWaiting
		}
		return nil, errOpening
	}
	fail := b.Authority().CheckDisk(client)
	return b.Authority().Policy(), fail
}
