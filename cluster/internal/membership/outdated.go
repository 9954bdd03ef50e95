package membership

import (
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// OnRefused handles another node's refusal of a link. It ends this node if a trusted node says that this one has lost
// data, or that its program is too old. One such node is enough, because the others may not know. links are this node's
// links.
func (r *Removal) OnRefused(links *peer.Links, node string, refused *peer.RefusedError) {
	if !r.directory.Trusts(node) {
		return
	}

	if refused.Code == protocol.CodeOldProgram {
		r.fail(fmt.Errorf("read the log of node %s: %s: %w", node, refused.Text, format.ErrNewer))
	}
	if refused.Code == protocol.CodeRemoved && !r.refusedAsRemoved.Swap(true) {
		r.options.Logger.Warn("another node refuses this one as removed or replaced; to add it again, see "+
			"docs/runbooks/nodes.md", "peer", node, "reason", refused.Text)
	}

	if refused.Code != protocol.CodeOutdated || !raftnode.Contains(r.options.Node.Servers(), node) {
		return
	}

	err := fmt.Errorf("%w; node %s says: %s", datadir.ErrOutdated, node, refused.Text)
	links.Suspend(err) // no vote from now on, even if the rest fails
	if failed := r.dir.MarkOutdated(refused.Text); failed != nil {
		r.options.Logger.Warn("the data directory could not be marked as outdated; do not start the node with this "+
			"directory again",
			"error", failed)
	}
	r.fail(err)
}

// AnnounceStart opens one link to every other member, also to those that a follower has no other reason to contact.
// They remember the start of this node, and refuse it if it has lost data.
func (r *Removal) AnnounceStart(ctx context.Context) {
	announced := map[raft.ServerID]bool{raft.ServerID(r.options.Node.ID()): true}
	for range tick.NowAndEvery(ctx, discoveryInterval) {
		servers := r.options.Node.Servers()
		for _, s := range servers {
			if !announced[s.ID] {
				_, err := r.options.Control.State(ctx, s.Address)
				announced[s.ID] = err == nil
			}
		}

		if len(servers) > 0 && !slices.ContainsFunc(servers, func(s raft.Server) bool { return !announced[s.ID] }) {
			return
		}
	}
}
