package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// stallInterval is how often the running writes are checked. raft itself keeps a leader whose disk hangs forever.
const stallInterval = time.Second

// stallMonitor detects a disk that hangs, by watching the pending writes of the raft log. If a write takes longer than
// rejectAfter, commands fail: as unknown if raft already has them, otherwise as rejected. If it takes longer than
// exitAfter, the process ends. If the write returns before that, the node resumes its work. The monitor never touches
// the disk itself.
type stallMonitor struct {
	writes                 *raftlog.PendingWrites
	rejectAfter, exitAfter time.Duration
	queue                  *propose.Queue
	links                  *peer.Links // nil = single node
	stalls                 prometheus.Counter
	logger                 *slog.Logger
	fail                   func(error) // ends the process

	raft context.Context // ends when raft has shut down

	mu      sync.Mutex
	working context.Context         // Guarded by mu. Has ended while the disk does not answer.
	cancel  context.CancelCauseFunc // Guarded by mu. Ends working.
	stalled bool                    // Guarded by mu. The disk does not answer.
}

// untilStall returns a context that ends with ErrStalled when the disk does not answer, or when raft has shut down.
func (m *stallMonitor) untilStall() context.Context {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.working
}

func (m *stallMonitor) isStalled() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stalled
}

// set records whether the disk is stalled, and reports whether that has changed.
func (m *stallMonitor) set(stalled bool) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.stalled == stalled {
		return false
	}

	m.stalled = stalled
	if stalled {
		m.cancel(ErrStalled)
	} else {
		m.working, m.cancel = context.WithCancelCause(m.raft)
	}
	return true
}

// run checks the writes until ctx ends.
func (m *stallMonitor) run(ctx context.Context) {
	var took time.Duration
	for range tick.Aligned(ctx, stallInterval) {
		// took grows by at most one interval for each tick, so that a pause of the whole process is not a stall.
		took = min(m.writes.Longest(), took+stallInterval)
		if took >= m.exitAfter {
			m.fail(fmt.Errorf("%w: a Raft log write has taken %v", ErrStalled, took.Round(time.Second)))
			return
		}
		m.update(took >= m.rejectAfter, took)
	}
}

func (m *stallMonitor) update(stalled bool, took time.Duration) {
	switch changed := m.set(stalled); {
	case changed && stalled:
		m.stalls.Inc()
		m.logger.Error("the disk does not respond: commands are refused until it does; check the disk",
			"write_took", took.Round(time.Millisecond))
		m.queue.RejectWaiting(ErrStalled)
		if m.links != nil {
			m.links.Suspend(ErrStalled) // this node cannot step down, but the others notice that it is gone
		}
	case changed:
		m.logger.Info("the disk is responding again")
		if m.links != nil {
			m.links.Resume()
		}
	}
}
