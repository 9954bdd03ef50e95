package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// replace replaces the lost disk of a member by the empty disk with which the node now answers. That is one command in
// the log. The Reconciler of this leader or a later one then removes the old disk from raft's configuration, adds the
// new one without a vote, and promotes it unless it is a standby.
func (c *Changer) replace(ctx context.Context, node, by string) (uint64, error) {
	list, _ := allMembers(c.options.Node.Servers(), c.options.View())
	at := slices.IndexFunc(list, func(m protocol.MemberInfo) bool { return m.ID == node })
	if at < 0 {
		return 0, refusal(protocol.CodeNotFound, "there is no member %s; add it: waxwing cluster join %[1]s@HOST:PORT", node)
	}

	// Only an answer with an empty disk proves the loss. A silent node may come back with its data.
	m := &list[at]
	err := c.probe(ctx, m)
	other, lost := errors.AsType[*raftnode.OtherDiskError](err)
	switch {
	case err == nil && !m.Voter: // a repeated request: the new disk is already catching up
		return c.options.View().Applied(), nil
	case err == nil:
		return 0, refusal(protocol.CodeConflict, "node %s has its disk and votes; there is nothing to replace", node)
	case !lost || !other.Empty:
		return 0, refusal(protocol.CodeConflict, "node %[1]s has not responded with an empty disk (%[3]v); if its data is "+
			"really lost, start node %[1]s with an empty data directory at %[2]s first; for another address, run waxwing "+
			"cluster remove %[1]s, and then waxwing cluster join", node, m.Peer, err)
	}

	if err := c.checkReplace(ctx, m, list); err != nil {
		return 0, err
	}

	index, err := c.propose(ctx,
		state.Encode(&memberstate.ReplaceMember{Node: node, Old: m.Disk, Disk: other.Disk, Peer: m.Peer, By: by}))
	if err == nil {
		c.options.Logger.Warn("a lost disk is replaced; that node now copies the data, and votes once it has caught up",
			"member", node, "old_disk", m.Disk, "disk", other.Disk)
		c.options.Reconciler.Wake()
	}
	return index, err
}

// probe returns nil if a member answers at its recorded address with its disk.
func (c *Changer) probe(ctx context.Context, m *protocol.MemberInfo) (err error) {
	if m.ID != c.options.Node.ID() {
		_, err = c.options.Control.State(peer.WithoutFallback(ctx), raftnode.DiskAddress(m.ID, m.Disk, m.Peer))
	}
	return err
}

// checkReplace refuses to replace a voter unless a majority is in contact without it, and no other node catches up.
func (c *Changer) checkReplace(ctx context.Context, m *protocol.MemberInfo, list []protocol.MemberInfo) error {
	if !m.Voter {
		return nil
	}

	voters := c.options.Node.Voters()
	if server, _ := raftnode.Find(voters, m.ID); raftnode.Disk(server.Address) == "" {
		return refusal(protocol.CodeConflict, "Raft's configuration does not name the disk of node %s yet; try again", m.ID)
	}
	if inContact := c.countFollowing(ctx, raftnode.Without(voters, m.ID)); inContact <= len(voters)/2 {
		return refusal(protocol.CodeConflict, "without node %s only %d of %d voters are in contact; bring one back first",
			m.ID, inContact, len(voters))
	}

	for i := range list {
		if list[i].Role == protocol.MemberLearner && c.probe(ctx, &list[i]) == nil {
			return refusal(protocol.CodeConflict, "node %s is catching up; node %s can be replaced once that one votes",
				list[i].ID, m.ID)
		}
	}
	return nil
}

// Run replaces lost disks while this node leads, if the options say so, until ctx ends.
func (c *Changer) Run(ctx context.Context) {
	if c.options.ReplaceLost {
		leaderTask{c.options.Lock, nil, c.replaceLost,
			"a node that has lost its disk is not replaced yet; retrying; if this repeats, " +
				"see: waxwing cluster status"}.run(ctx, c.options.Options)
	}
}

// replaceLost tries to replace the members that have connected with an empty disk. It clears their flags first; a node
// that still needs replacing sets its flag again with its next link.
func (c *Changer) replaceLost(ctx context.Context) error {
	var errs []error
	for _, node := range c.options.Directory.lostOf(c.options.Node.Servers()) {
		c.options.Directory.setLost(node, false)
		before, _ := c.options.View().Member(node)
		_, err := c.replace(ctx, node, "")
		if after, _ := c.options.View().Member(node); after.Former != before.Former {
			c.audit("cluster.replace_lost_nodes", node, fmt.Sprintf("disk %s in place of %s", after.Disk, before.Disk), nil)
		} else if err != nil {
			c.audit("cluster.replace_lost_nodes", node, "", err)
		}
		errs = append(errs, err)
	}

	return errors.Join(errs...)
}

// OnNonMember answers a request from a node that is no member. If new nodes are accepted, an empty node may add itself,
// unless an admin has removed it. Everything else is refused.
func (c *Changer) OnNonMember(ctx context.Context, from *protocol.PeerHello,
	request protocol.Message) protocol.Message {
	m, ok := request.(*protocol.MemberChange)
	addsItself := ok && m.Action == protocol.ActionJoin && m.Node == from.From
	if !addsItself || !c.options.AcceptNew || !peer.IsEmpty(from) {
		return &protocol.Error{Code: protocol.CodeNotMember,
			Text: fmt.Sprintf("node %s is not a member of the cluster", from.From)}
	}

	if err := c.lock(ctx); err != nil {
		return answerOf(0, err)
	}
	defer c.options.Lock.Release()

	// For a known name, join would change the member's address. Only an admin may do that.
	list, _ := allMembers(c.options.Node.Servers(), c.options.View())
	if slices.ContainsFunc(list, func(i protocol.MemberInfo) bool { return i.ID == m.Node }) {
		return answerOf(0, nil)
	}

	if wasRemovedByAdmin(c.options.View(), m.Node) {
		return answerOf(0, refusal(protocol.CodeConflict, "node %s was removed; to add it again, run: waxwing cluster "+
			"join %s", m.Node, raftnode.Address(m.Node, m.Address)))
	}

	index, err := c.join(ctx, m)
	c.audit("cluster.accept_new_nodes", m.Node, m.Address, err)
	return answerOf(index, err)
}

// wasRemovedByAdmin reports whether a node has a tombstone, other than one that a recovery has given to a lost voter.
func wasRemovedByAdmin(view *state.View, node string) bool {
	member, _ := view.Member(node)
	lostIn := func(a *state.Ancestor) bool {
		return a.TimeMs == member.AtMs && slices.ContainsFunc(a.Members,
			func(m memberstate.Member) bool { return m.Node == node })
	}
	return member.Removed && !slices.ContainsFunc(view.Ancestors(), lostIn)
}

// audit logs a change that the leader has made, or may have made, because of a setting.
func (c *Changer) audit(setting, node, detail string, err error) {
	list := []any{"port", "peer", "request", setting, "resource", node, "detail", detail}
	if e, ok := errors.AsType[*propose.OutcomeError](err); ok && e.Outcome == propose.Unknown {
		c.options.Audit.Info("change", append(list, "outcome", protocol.CodeUnknownOutcome.String(), "effect", "unknown")...)
	} else if err == nil {
		c.options.Audit.Info("change", append(list, "outcome", "ok")...)
	}
}
