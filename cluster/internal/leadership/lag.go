package leadership

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
)

// caughtUpLag is the lag below which a lagging follower takes clients again. It is far below the lag at which they are
// sent away, so that a node near the limit does not switch back and forth.
const caughtUpLag = protocol.NodeLagMax / 4

// IsLagging reports whether this node is a voter that is far behind, while the leader is not. A nil monitor is that of
// a single node.
func (h *HealthMonitor) IsLagging() bool {
	if h == nil {
		return false
	}

	// A node that has caught up need not wait for the next comparison.
	if h.lagging.Load() && h.options.Lag() < caughtUpLag {
		h.endLagging()
	}
	return h.lagging.Load()
}

func (h *HealthMonitor) endLagging() {
	wasLagging := h.lagging.Swap(false)
	if wasLagging {
		h.options.Logger.Info("the node has caught up, and serves clients again")
	}
}

// compareLags sets IsLagging.
func (h *HealthMonitor) compareLags(ctx context.Context) {
	node := h.options.Node
	current := node.Leader().Get()
	own := h.options.Lag()

	// The readers of a standby expect it to be behind.
	isFollower := !current.Self && raftnode.Contains(node.Voters(), node.ID())
	if !isFollower {
		h.endLagging()
		return
	}

	leader, known := raftnode.Find(node.Servers(), current.ID)
	if !known || own < protocol.NodeLagMax || h.lagging.Load() {
		return
	}

	// If the leader is as slow to apply, clients would gain nothing there. A leader that does not answer counts as
	// better, because the same narrow link that causes the lag can delay the answer.
	state, err := h.options.Control.State(ctx, leader.Address)
	if err == nil && fasterFactor*time.Duration(state.Figures.LagMs)*time.Millisecond > own {
		return
	}

	h.lagging.Store(true)
	h.options.Logger.Warn("the node is far behind the leader: clients are sent to other nodes; check its disk and its "+
		"network", "lag", own.Round(time.Second).String())
}
