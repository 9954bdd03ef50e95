package leadership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	healthInterval = time.Second
	transferRetry  = 10 * time.Second // after no other node could take over
	stuckAfter     = 5 * time.Second  // a leader is stuck if it applies no committed entry for this long
)

// HealthOptions of a HealthMonitor.
type HealthOptions struct {
	Node       *raftnode.Node
	Transferer *Transferer
	Control    *control.Client
	Lock       Lock
	Disk       func() protocol.NodeFull // describes this node's disk
	Applied    func() uint64            // the last entry that the state machine has applied
	Lag        func() time.Duration     // how long committed entries have waited on this node
	WrongClock func() bool              // whether this node refuses a voter because its own clock is wrong
	Logger     *slog.Logger
}

// HealthMonitor makes a leader that is alive, but cannot do its work, transfer leadership: its disk is full or slow, it
// applies nothing, or its wrong clock shuts a voter out. Each node tells the leader when its disk gets full, so that
// the leader takes no publishes for which only a minority has room (docs/internals/storage.md).
type HealthMonitor struct {
	options HealthOptions
	full    atomic.Pointer[string] // names of nodes with full disks, if the others are no majority; else nil

	slowFollower atomic.Bool // see IsSlowFollower
	lagging      atomic.Bool // see IsLagging

	mu    sync.Mutex
	disks map[string]protocol.NodeFull // Guarded by mu. What the nodes have last reported.
}

// NewHealthMonitor makes a monitor.
func NewHealthMonitor(o HealthOptions) *HealthMonitor {
	return &HealthMonitor{options: o, disks: map[string]protocol.NodeFull{}}
}

// FullDisks reports whether so many voters have full disks that the rest is no majority, and names them. On a follower
// it reports false.
func (h *HealthMonitor) FullDisks() (nodes string, tooMany bool) {
	if full := h.full.Load(); full != nil {
		return *full, true
	}
	return "", false
}

// OtherDisks returns the worst of what the other members have reported, if this node leads.
func (h *HealthMonitor) OtherDisks() (all protocol.NodeFull) {
	if h == nil || !h.options.Node.IsLeader() {
		return all
	}

	servers := h.options.Node.Servers()
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, s := range servers {
		if d, ok := h.disks[string(s.ID)]; ok && string(s.ID) != h.options.Node.ID() {
			all.Full = all.Full || d.Full
			all.Short = all.Short || d.Short
			all.Refused = max(all.Refused, d.Refused)
			all.SegmentBytes = min(cmp.Or(all.SegmentBytes, d.SegmentBytes), d.SegmentBytes)
		}
	}

	return all
}

// Run checks this node until ctx ends.
func (h *HealthMonitor) Run(ctx context.Context) {
	var sent diskReport
	var retry time.Time // when this node may try again to transfer leadership
	var apply applyProgress
	var slow slowDisk
	for range tick.Aligned(ctx, healthInterval) {
		h.compareDisks(ctx, &slow)
		h.compareLags(ctx)

		node := h.options.Node
		disk := h.options.Disk()
		stuck := apply.isStuck(h.options.Applied(), node.Raft().CommitIndex(), node.LastApplicable)
		if !node.IsLeader() {
			h.full.Store(nil)
			h.reportDisk(ctx, &sent, disk)
			continue
		}

		h.countFullDisks(disk)
		why := h.whyUnfit(stuck, disk.Full)
		if why != "" && time.Now().After(retry) {
			h.transfer(ctx, h.options.Transferer.otherVoters(), why)
			retry = time.Now().Add(transferRetry)
		}
	}
}

// applyProgress notices that nothing is applied any more.
type applyProgress struct {
	index uint64
	idle  time.Duration // counted in checks, so that a pause of the process adds nothing
}

// isStuck is called once in each healthInterval. It reports whether committed entries have waited for stuckAfter
// without any being applied.
func (a *applyProgress) isStuck(applied, committed uint64, lastApplicable func(uint64) uint64) bool {
	a.idle += healthInterval
	if applied != a.index || lastApplicable(committed) <= applied {
		a.index, a.idle = applied, 0
	}
	return a.idle >= stuckAfter
}

// whyUnfit says why this node should not lead, or returns "".
func (h *HealthMonitor) whyUnfit(stuck, full bool) string {
	switch {
	case stuck:
		return fmt.Sprintf("nothing was applied for %v", stuckAfter)
	case full:
		return "the disk has less free space than storage.guard_bytes"
	case h.options.WrongClock():
		return "its clock is wrong, so it refuses the certificate of another node"
	}
	return ""
}

// transfer makes a healthy one of the voters lead, and reports whether that has worked.
func (h *HealthMonitor) transfer(ctx context.Context, voters []raft.Server, why string) bool {
	if h.options.Lock.Acquire(ctx) != nil {
		return false
	}
	defer h.options.Lock.Release()

	if err := h.options.Transferer.transferToOneOf(ctx, voters, OnlyHealthy); err != nil {
		if !h.isDeposed(ctx) {
			h.options.Logger.Error("this node should not lead, and no other can take over; fix the reason, and see: "+
				"waxwing cluster status", "reason", why, "error", err)
		}
		return false
	}

	h.options.Logger.Warn("leadership transferred: this node cannot do the work of a leader until the reason is fixed",
		"reason", why)
	return true
}

// isDeposed asks the other nodes whether this one has lost leadership. After a pause, it may not have noticed yet.
func (h *HealthMonitor) isDeposed(ctx context.Context) bool {
	err := raftnode.AwaitFor(ctx, transferTimeout, h.options.Node.Raft().VerifyLeader())
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost)
}

// countFullDisks checks whether a majority has room for publishes.
func (h *HealthMonitor) countFullDisks(own protocol.NodeFull) {
	voters := h.options.Node.Voters()
	h.mu.Lock()
	defer h.mu.Unlock()

	h.disks[h.options.Node.ID()] = own
	var full []string
	for _, s := range voters {
		if h.disks[string(s.ID)].Full {
			full = append(full, string(s.ID))
		}
	}

	if len(voters)-len(full) > len(voters)/2 {
		h.full.Store(nil)
		return
	}
	h.full.Store(new(strings.Join(full, " and ")))
}

// diskReport is what this node last told a leader.
type diskReport struct {
	to   leader.Info
	disk protocol.NodeFull
}

// reportDisk tells the leader whether the disk is full, once in each term and after each change.
func (h *HealthMonitor) reportDisk(ctx context.Context, sent *diskReport, disk protocol.NodeFull) {
	l := h.options.Node.Leader().Get()
	next := diskReport{l, disk}
	if next == *sent || l.Remote().ID == "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	answer, err := h.options.Control.Request(ctx, l.ID, l.Address, &disk)
	if err == nil && answer.Kind() == protocol.KindOK {
		*sent = next
	}
}

// OnNodeFull receives the report of another member.
func (h *HealthMonitor) OnNodeFull(from string, m *protocol.NodeFull) protocol.Message {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.disks[from] = *m
	return &protocol.OK{}
}

var errDiskFull = errors.New("its disk has no room to spare")

// checkDisk says why a node should not lead, or nil. It must have more room than its guard, or it would soon transfer
// leadership back.
func checkDisk(f *protocol.NodeFigures) error {
	if f.DiskFree < f.DiskGuard+f.DiskGuard/4 {
		return fmt.Errorf("%w: %d MiB are free, storage.guard_bytes is %d MiB", errDiskFull, f.DiskFree>>20, f.DiskGuard>>20)
	}
	return nil
}
