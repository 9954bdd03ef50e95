package authz

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// ErrNoLeader ends the sessions that require a leader.
var ErrNoLeader = apierror.New(protocol.CodeNoQuorum, "this node knows of no leader; connect to another node")

// LeaderContext returns a context that ends when this node has known no leader for an election timeout. Most elections
// take less time, and so do not end it. If the node is a leader that was cut off, the others need that long to elect
// the next one, so clients would gain nothing by leaving earlier.
func (a *Authority) LeaderContext() context.Context { return *a.leaderCtx.Load() }

// leaderLoop ends the context of LeaderContext, and replaces it when there is a leader again.
func (a *Authority) leaderLoop(ctx context.Context) {
	var timeout <-chan time.Time // nil while there is a leader
	for {
		l, changed := a.options.Replica.Leadership().Watch()
		switch {
		case l.ID == "" && timeout == nil:
			timeout = time.After(a.options.Replica.ElectionTimeout())
		case l.ID != "" && a.LeaderContext().Err() != nil:
			timeout = nil
			a.renewLeaderContext()
		case l.ID != "":
			timeout = nil
		}

		select {
		case <-changed:
		case <-timeout:
			a.cancelLeaderCtx()
		case <-ctx.Done():
			return
		}
	}
}

func (a *Authority) renewLeaderContext() {
	leaderCtx, end := context.WithCancel(context.Background())
	a.leaderCtx.Store(&leaderCtx)
	a.cancelLeaderCtx = end
}
