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

// stallMonitor watches the running writes of the raft log. If one takes longer than reject, commands are refused:
// commands that raft has got end as unknown, others as rejected. If one takes longer than end, the process ends. When
// the write returns before, everything continues. The monitor does not touch the disk itself.
type stallMonitor struct {
	writes      *raftlog.PendingWrites
	reject, end time.Duration
	queue       *propose.Queue
	links       *peer.Links // nil = single node
	stalls      prometheus.Counter
	logger      *slog.Logger
	fail        func(error) // ends the process

	raft context.Context // ends when raft has shut down

	mu      sync.Mutex
	working context.Context         // Guarded by mu. Has ended while the disk does not answer.
	cancel  context.CancelCauseFunc // Guarded by mu. Of working.
	is      bool                    // Guarded by mu. The disk does not answer.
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
	return m.is
}

// set says whether that is a change.
func (m *stallMonitor) set(is bool) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.is == is {
		return false
	}

	m.is = is
	if is {
		m.cancel(ErrStalled)
	} else {
		m.working, m.cancel = context.WithCancelCause(m.raft)
	}
	return true
}

// run checks the writes until ctx ends.
func (m *stallMonitor) run(ctx context.Context) {
	var took time.Duration
	for range tick.Every(ctx, stallInterval) {
		took = min(m.writes.Longest(), took+stallInterval) // time in which the process was paused does not count
		if took >= m.end {
			m.fail(fmt.Errorf("%w: a write of the raft log has taken %v", ErrStalled, took.Round(time.Second)))
			return
		}
		m.update(took >= m.reject, took)
	}
}

func (m *stallMonitor) update(stalled bool, took time.Duration) {
	switch changed := m.set(stalled); {
	case changed && stalled:
		m.stalls.Inc()
		m.logger.Error("the disk does not answer: commands are refused", "write_took", took.Round(time.Millisecond))
		m.queue.RejectWaiting(ErrStalled)
		if m.links != nil {
			m.links.Suspend(ErrStalled) // this node cannot step down, but the others notice that it is gone
		}
	case changed:
		m.logger.Info("the disk answers again")
		if m.links != nil {
			m.links.Resume()
		}
	}
}
