package authz

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// ErrNoLeader ends the sessions that require a leader.
var ErrNoLeader = apierror.New(protocol.CodeNoQuorum, "this node knows of no leader; connect to another node")

// Led returns a context that ends when this node has known no leader for an election timeout. An election mostly takes
// less. And if the node is a leader that was cut off, the others need that long to elect the next one.
func (a *Authority) Led() context.Context { return *a.led.Load() }

// leaderLoop ends the context of Led, and replaces it when there is a leader again.
func (a *Authority) leaderLoop(ctx context.Context) {
	var patience <-chan time.Time // nil while there is a leader
	for {
		l, changed := a.options.Replica.Leadership().Watch()
		switch {
		case l.ID == "" && patience == nil:
			patience = time.After(a.options.Replica.ElectionTimeout())
		case l.ID != "" && a.Led().Err() != nil:
			patience = nil
			a.renewLed()
		case l.ID != "":
			patience = nil
		}

		select {
		case <-changed:
		case <-patience:
			a.endLed()
		case <-ctx.Done():
			return
		}
	}
}

func (a *Authority) renewLed() {
	led, end := context.WithCancel(context.Background())
	a.led.Store(&led)
	a.endLed = end
}
