package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/internal/policy"
)

// checks are the conditions of readiness. HTTPS serves before the other parts exist, so each check looks for its part.
func (n *Node) checks() []web.Check {
	return []web.Check{
		{Name: "replica", Func: func(context.Context) error { return n.replicaError() }},
		{Name: "clients", Func: func(context.Context) error { return n.clientsError() }},
		{Name: "storage", Func: func(context.Context) error {
			if s := n.opened.Load(); s != nil {
				return s.Log.CheckSegments()
			}
			return nil // "replica" reports it
		}},
		{Name: "policy", Func: func(context.Context) error {
			if a := n.authority(); a != nil {
				return a.PolicyError()
			}
			return nil // "clients" reports it
		}},
		{Name: "certificate", Func: func(context.Context) error { return n.certificateError() }},
	}
}

// replicaError says what the replica waits for; nil once it was ready and while it votes or is a standby.
func (n *Node) replicaError() error {
	store := n.opened.Load()
	if store == nil {
		return errors.New("storage and the raft log are being opened")
	}
	switch s, advice := store.Replica.Status(), store.Replica.Advice(); {
	case s.Ready && (store.Replica.Votes() || store.Replica.View().IsStandby(s.Node)):
		return nil
	case s.Ready:
		return errors.New("the node does not vote yet: it is catching up")
	case advice != "" && s.Leader == "":
		return errors.New("no leader: " + advice)
	case s.Last == 0 && s.Leader == "":
		return errors.New("the log is empty: the node waits for the others of cluster.join, or to be added to a cluster")
	case s.Leader == "":
		return errors.New("no leader: there is no majority yet")
	case s.Stuck != nil:
		return fmt.Errorf("the node cannot catch up: %w", s.Stuck)
	}
	return errors.New("the log is being replayed")
}

// clientsError says why clients are not served. An election is no reason: writes wait up to 10 s for a leader.
func (n *Node) clientsError() error {
	if a := n.authority(); a != nil {
		return cmp.Or(a.Quorum(), n.opened.Load().Replica.Fenced())
	}
	return errors.New("clients are not served yet")
}

func (n *Node) certificateError() error {
	if end := n.identity.Status().NotAfter; time.Now().After(end) {
		return fmt.Errorf("the node's certificate ended at %s", end.UTC().Format("2006-01-02T15:04:05.000Z07:00"))
	}
	return nil
}

// policy is the policy in force; nil before clients are served.
func (n *Node) policy() *policy.Policy {
	if a := n.authority(); a != nil {
		return a.Policy()
	}
	return nil
}
