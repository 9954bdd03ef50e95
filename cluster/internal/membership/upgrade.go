package membership

import (
	"context"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

// finalize raises the cluster version if every member says now that its program can work in it. What a node said
// earlier does not count: it may be down because somebody is putting the old program back.
func (c *Changer) finalize(ctx context.Context, version format.ClusterVersion) (uint64, error) {
	before := c.options.View().ClusterVersion()
	if version > before {
		if reasons := notReadyFor(version, c.options.Lister.List(ctx).Members); len(reasons) > 0 {
			return 0, refusal(protocol.CodeConflict, "the cluster version stays %d: %s", before,
				strings.Join(reasons, "; "))
		}
	}
	return c.propose(ctx, state.Encode(&state.FinalizeUpgrade{Version: version}))
}

// notReadyFor says which members keep the cluster from a version, and why.
func notReadyFor(version format.ClusterVersion, members []protocol.MemberInfo) (reasons []string) {
	for _, m := range members {
		if m.Error != "" && m.Role == protocol.MemberStandby {
			continue // no majority needs a standby, and with an old program it stops with its data intact
		}
		switch {
		case m.Error != "":
			reasons = append(reasons, fmt.Sprintf("node %s does not respond, so start or remove it", m.ID))
		case format.ClusterVersion(m.ClusterVersionMax) < version:
			reasons = append(reasons, fmt.Sprintf("node %s runs a program that knows only version %d, so upgrade it",
				m.ID, m.ClusterVersionMax))
		}
	}
	return reasons
}

// checkProgram refuses a node that could not read what the cluster writes, or will write once this node has started.
func (d *Directory) checkProgram(h *protocol.PeerHello) error {
	version := d.options.View().ClusterVersion()
	known := format.ClusterVersion(h.VersionMax)
	if known >= max(version, format.FirstServed) {
		return nil
	}

	if version >= format.FirstServed {
		return &peer.RefusedError{Code: protocol.CodeOldProgram, Text: fmt.Sprintf(
			"the cluster version is %d, the program of node %s knows %d; upgrade that node", version, h.From, known)}
	}

	// CodeOldProgram would stop the other node. A single node that is upgraded by mistake would then stop the whole
	// cluster, although the others can still serve without it.
	return &peer.RefusedError{Code: protocol.CodeUnsupported, Text: fmt.Sprintf(
		"node %s runs release 0.1.0, which cannot share a cluster with node %s; stop all nodes and upgrade them "+
			"together, or first upgrade each to 0.3.0 and run: %s", h.From, d.self.Node,
		format.FirstServed.FinalizeCommand())}
}

// FirstVersion returns the version that a new cluster begins with: the highest that this node and all nodes it has
// heard from can work in. Because of checkProgram, that is at least format.FirstServed. A nil Directory is that of a
// single node.
func (d *Directory) FirstVersion() format.ClusterVersion {
	version := format.Latest
	if d == nil {
		return version
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, most := range d.versions {
		version = min(version, most)
	}
	return version
}
