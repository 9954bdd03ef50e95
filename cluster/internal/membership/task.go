package membership

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
)

// leaderTask is work on the members that the leader repeats.
type leaderTask struct {
	lock    leadership.Lock // held during do
	wake    <-chan struct{} // calls do early
	do      func(context.Context) error
	warning string // logged once for each new error
}

// run calls do every reconcileInterval while this node leads, until ctx ends.
func (t leaderTask) run(ctx context.Context, o Options) {
	logged := ""
	o.Node.Leader().Lead(ctx, func(ctx context.Context) {
		for ctx.Err() == nil && t.lock.Acquire(ctx) == nil {
			next := time.After(reconcileInterval)
			err := t.do(ctx)
			t.lock.Release()
			if err != nil && ctx.Err() == nil && err.Error() != logged {
				logged = err.Error()
				o.Logger.Warn(t.warning, "error", err)
			}

			select {
			case <-next:
			case <-t.wake:
			case <-ctx.Done():
			}
		}
	})
}
