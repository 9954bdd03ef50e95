package membership

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
)

// OnRefused ends this node when another member says that it has lost data. One is enough: the others may not know.
// links are those of this node.
func (r *Removal) OnRefused(links *peer.Links, node string, refused *peer.RefusedError) {
	if refused.Code != protocol.CodeOutdated || !raftnode.Contains(r.options.Node.Servers(), node) {
		return
	}
	err := fmt.Errorf("%w; node %s says: %s", datadir.ErrOutdated, node, refused.Text)
	links.Suspend(err) // no vote from now on, even if the rest fails
	if failed := r.dir.MarkOutdated(refused.Text); failed != nil {
		r.options.Logger.Warn("the data folder could not be marked as outdated", "error", failed)
	}
	r.fail(err)
}

// AnnounceStart opens one link to every other member, also to those that a follower has no other reason to contact.
// They remember the start of this node, and refuse it if it has lost data.
func (r *Removal) AnnounceStart(ctx context.Context) {
	tick := time.NewTicker(discoveryInterval)
	defer tick.Stop()
	announced := map[raft.ServerID]bool{raft.ServerID(r.options.Node.ID()): true}
	for {
		servers := r.options.Node.Servers()
		for _, s := range servers {
			if node, address, err := raftnode.SplitAddress(s.Address); err == nil && !announced[s.ID] {
				_, err = r.options.Control.State(ctx, node, address)
				announced[s.ID] = err == nil
			}
		}
		if all(servers, announced) {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// all says whether there are servers, and each was announced.
func all(servers []raft.Server, announced map[raft.ServerID]bool) bool {
	for _, s := range servers {
		if !announced[s.ID] {
			return false
		}
	}
	return len(servers) > 0
}
