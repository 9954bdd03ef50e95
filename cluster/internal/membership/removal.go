package membership

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Removal notices that this node was removed from the cluster, or that it has lost data.
type Removal struct {
	options          Options
	directory        *Directory
	dir              *datadir.Dir
	fail             func(error) // ends the process
	removed          chan struct{}
	refusedAsRemoved atomic.Bool // another node has refused this one as removed
}

// NewRemoval makes a removal.
func NewRemoval(o Options, d *Directory, dir *datadir.Dir, fail func(error)) *Removal {
	return &Removal{options: o, directory: d, dir: dir, fail: fail, removed: make(chan struct{})}
}

// Removed is closed when this node knows that it was removed, and should end.
func (r *Removal) Removed() <-chan struct{} { return r.removed }

// Run waits until this node knows that it was removed. It then marks the data folder, and closes Removed.
func (r *Removal) Run(ctx context.Context) {
	for !r.isRemoved(ctx) {
		if !tick.Pause(ctx, tick.UntilMultiple(reconcileInterval)) {
			return
		}
	}

	r.options.Logger.Warn("removed", "error", datadir.ErrRemoved)
	if err := r.dir.MarkRemoved(); err != nil {
		r.options.Logger.Warn("the data directory could not be marked as that of a removed node; empty it before you "+
			"start the node again", "error", err)
	}
	close(r.removed)
}

// isRemoved reports whether the cluster has removed this node and no longer needs its vote. Normally the state has
// retired its disk, and raft's configuration has dropped it.
func (r *Removal) isRemoved(ctx context.Context) bool {
	m, _ := r.options.View().Member(r.options.Node.ID())
	servers := r.options.Node.Servers()
	retired := m.Retired(r.dir.Disk())
	if !retired && !r.refusedAsRemoved.Load() {
		return false
	}
	if !raftnode.Contains(servers, r.options.Node.ID()) {
		return true
	}

	// This node may have missed the new configuration, so it asks whether the voters refuse it as removed. One refusal is
	// enough if its own state has the removal. Otherwise it takes a majority.
	others := raftnode.Without(r.options.Node.Voters(), r.options.Node.ID())
	refused := 0
	for _, s := range others {
		_, err := r.options.Control.State(ctx, s.Address)
		if errors.Is(err, peer.ErrRemoved) {
			refused++
		}
	}
	return refused > len(others)/2 || retired && refused > 0
}
