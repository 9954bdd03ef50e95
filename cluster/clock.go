package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
)

// ClockStepMax is how far log time jumps without an admin's consent.
const ClockStepMax = logtime.StepMax

// jumpWait is how long a new leader waits for the commit of a jump of log time.
const jumpWait = 2 * time.Second

// CheckClock returns an error if this node's wall clock disagrees with the majority of the voters. It may ask them. A
// node that reaches no majority passes.
func (r *Replica) CheckClock(ctx context.Context) error { return r.clocks.Check(ctx) }

// AwaitsClockAcceptance reports whether log time is so far behind the clocks that only an admin may advance it. That
// jump would end every time to live and every delay that began before it. The call returns at once unless this node's
// clock is that far ahead; then it may ask the voters, for up to 2 s.
func (r *Replica) AwaitsClockAcceptance() bool { return r.clocks.AwaitsAcceptance(r.node.Context()) }

// catchUpLogTime advances log time by the cluster's downtime, before a new leader takes writes.
func (r *Replica) catchUpLogTime(ctx context.Context) error {
	// A recovery must remain the last command in the log.
	if r.options.Recovering {
		return nil
	}

	// The queue takes no command until the leader is ready.
	appendNow := func(ctx context.Context, cmd []byte) error {
		entry := state.AppendCommand(r.View().AppendEntryHeader(nil, r.clock.NowMs()), cmd)
		future := r.node.Raft().Apply(entry, enqueueTimeout)

		// Reads must not wait for followers with full disks. Later writes come after the jump in the log in any case.
		ctx, cancel := context.WithTimeout(ctx, jumpWait)
		defer cancel()
		if err := raftnode.Await(ctx, future); !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		return nil
	}
	return r.timeSync.CatchUp(ctx, !r.Status().Ready, appendNow)
}
