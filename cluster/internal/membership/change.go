package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// NodesMax is how many nodes may belong to a cluster.
const NodesMax = 9

// ChangeError says why members were not changed.
type ChangeError struct {
	Code protocol.Code
	Text string
}

func (e *ChangeError) Error() string { return e.Text }

func refusal(code protocol.Code, text string, args ...any) error {
	return &ChangeError{code, fmt.Sprintf(text, args...)}
}

const (
	changeTimeout = 15 * time.Second       // on the node that a client asks, which may have to wait for a leader
	leaderPause   = 100 * time.Millisecond // between two attempts to reach the leader
)

// ChangerOptions of a Changer.
type ChangerOptions struct {
	Options
	CurrentAuth  func() (propose.AuthVersion, uint64)
	Directory    *Directory // nil on a single node
	Lister       *Lister
	Reconciler   *Reconciler
	Transferer   *leadership.Transferer
	Lock         leadership.Lock
	AcceptClocks func(ctx context.Context) (uint64, error) // logtime.Synchronizer.AcceptClocks
	Stopped      <-chan struct{}                           // closed when this node stops
}

// Changer changes members for an admin, and transfers leadership.
type Changer struct{ options ChangerOptions }

// NewChanger makes a changer.
func NewChanger(o ChangerOptions) *Changer { return &Changer{options: o} }

// Change makes a change on the leader. auth are the versions under which the request was allowed. It may be repeated.
// Errors are *ChangeError and *propose.OutcomeError.
func (c *Changer) Change(ctx context.Context, auth propose.AuthVersion, want *protocol.MemberChange) (index uint64,
	err error) {
	if c.options.Control == nil && want.Action != protocol.ActionClock && want.Action != protocol.ActionFinalize {
		return 0, refusal(protocol.CodeInvalid,
			"this node is alone; to add nodes, list it and them in cluster.join, restart it with the same data folder, "+
				"and run waxwing cluster join")
	}

	m := *want
	m.PolicyVer = auth.Policy
	m.RevocationVer = auth.Revocations
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	for {
		l, changed := c.options.Node.Leader().Watch()
		if index, err = c.try(ctx, l, &m); !errors.Is(err, propose.ErrNotLeader) {
			return index, err
		}

		select {
		case <-changed:
		case <-time.After(leaderPause):
		case <-c.options.Stopped:
			return 0, propose.RejectedBy(propose.ErrShutdown)
		case <-ctx.Done():
			return 0, propose.RejectedBy(propose.ErrNoLeader)
		}
	}
}

// try makes a change on the current leader.
func (c *Changer) try(ctx context.Context, l leader.Info, m *protocol.MemberChange) (uint64, error) {
	if l.Self {
		return c.change(ctx, m)
	}
	if l.ID == "" {
		return 0, propose.RejectedBy(propose.ErrNotLeader)
	}

	answer, err := c.options.Control.Request(ctx, l.ID, l.Address, m)
	switch {
	case errors.Is(err, control.ErrSent) && m.Action == protocol.ActionTransfer:
		return 0, propose.UnknownAfter(err)
	case err != nil: // the other changes may be repeated
		return 0, propose.RejectedBy(fmt.Errorf("%w: %w", propose.ErrNotLeader, err))
	}

	switch a := answer.(type) {
	case *protocol.OK:
		return a.Applied, nil
	case *protocol.Error:
		return 0, changeError(l.ID, a)
	}
	return 0, propose.UnknownAfter(fmt.Errorf("node %s answers with %v", l.ID, answer.Kind()))
}

// changeError converts an error of the leader.
func changeError(leader string, e *protocol.Error) error {
	if e.Outcome == protocol.OutcomeNone {
		return &ChangeError{e.Code, e.Text}
	}
	_, err, bad := propose.DecodeAnswer(leader, &protocol.ForwardResult{Outcome: e.Outcome, Code: e.Code, Text: e.Text})
	return errors.Join(err, bad)
}

// OnMemberChange makes a change that another member has forwarded to this one, as leader.
func (c *Changer) OnMemberChange(ctx context.Context, m *protocol.MemberChange) protocol.Message {
	return answerOf(c.change(ctx, m))
}

// answerOf tells another node how its change has ended.
func answerOf(index uint64, err error) protocol.Message {
	if err == nil {
		return &protocol.OK{Applied: index}
	}
	if refused, ok := errors.AsType[*ChangeError](err); ok {
		return &protocol.Error{Code: refused.Code, Text: refused.Text}
	}
	a := propose.EncodeAnswer(nil, 0, err)
	return &protocol.Error{Code: a.Code, Outcome: a.Outcome, Text: a.Text}
}

// lock takes the lock, if this node leads.
func (c *Changer) lock(ctx context.Context) error {
	if c.options.Lock.Acquire(ctx) == nil {
		if c.options.Node.Leader().AwaitReady(ctx) {
			return nil
		}
		c.options.Lock.Release()
	}
	return propose.RejectedBy(propose.ErrNotLeader)
}

// change makes a change on the leader, one at a time.
func (c *Changer) change(ctx context.Context, m *protocol.MemberChange) (uint64, error) {
	if err := c.lock(ctx); err != nil {
		return 0, err
	}
	defer c.options.Lock.Release()

	if own, _ := c.options.CurrentAuth(); m.PolicyVer < own.Policy || m.RevocationVer < own.Revocations {
		return 0, propose.RejectedBy(propose.ErrStaleAuth)
	}

	switch m.Action {
	case protocol.ActionJoin, protocol.ActionStandby:
		return c.join(ctx, m)
	case protocol.ActionRemove:
		return c.remove(ctx, m)
	case protocol.ActionReplace:
		return c.replace(ctx, m.Node, m.By)
	case protocol.ActionTransfer:
		return c.transfer(ctx, m.Node)
	case protocol.ActionFinalize:
		return c.finalize(ctx, format.ClusterVersion(m.Version))
	case protocol.ActionClock:
		index, err := c.options.AcceptClocks(ctx)
		if _, proposed := errors.AsType[*propose.OutcomeError](err); err != nil && !proposed {
			err = refusal(protocol.CodeConflict, "%v", err)
		}
		return index, err
	}

	return 0, refusal(protocol.CodeUnsupported, "this node knows no action %d on members", m.Action)
}

// join adds a node, even one that was removed, or changes the address of a member. With ActionStandby the node
// becomes a standby.
func (c *Changer) join(ctx context.Context, m *protocol.MemberChange) (uint64, error) {
	if host, port, err := net.SplitHostPort(m.Address); err != nil || host == "" || port == "" || port == "0" ||
		net.ParseIP(host).IsUnspecified() {
		return 0, refusal(protocol.CodeInvalid, "%q is no HOST:PORT by which other nodes reach node %s", m.Address,
			m.Node)
	}

	next, _ := c.options.View().Member(m.Node)
	if next.Removed && raftnode.Contains(c.options.Node.Servers(), m.Node) {
		return 0, refusal(protocol.CodeConflict, "node %s is still being removed; try again", m.Node)
	}
	if next.Standby && m.Action != protocol.ActionStandby {
		return 0, refusal(protocol.CodeConflict, "node %s is a standby; to move it, add --standby; to let it vote, "+
			"remove it and join it with an empty data folder", m.Node)
	}

	list, _ := allMembers(c.options.Node.Servers(), c.options.View())
	members, disk := 0, ""
	for _, i := range list {
		switch {
		case i.ID == m.Node:
			disk = i.Disk
			continue
		case i.Peer == m.Address:
			return 0, refusal(protocol.CodeConflict, "%s is the address of node %s", m.Address, i.ID)
		}
		members++
	}

	if members >= NodesMax {
		return 0, refusal(protocol.CodeLimit, "the cluster has %d members, which is the most; remove one first",
			members)
	}
	if err := c.checkJoin(ctx, m, disk); err != nil {
		return 0, err
	}

	next.Node = m.Node
	next.Peer = m.Address
	cmd := state.Encode(&state.SetMember{Member: next})
	if m.Action == protocol.ActionStandby {
		if err := c.prepareStandby(ctx, m.Node); err != nil {
			return 0, err
		}
		cmd = state.Encode(&state.SetStandby{Node: m.Node, Peer: m.Address})
	} else if next.Removed {
		cmd = state.Encode(&state.ReplaceMember{Node: m.Node, Peer: m.Address, By: m.By})
	}

	index, err := c.propose(ctx, cmd)
	if err == nil {
		c.options.Logger.Info("a node may join", "joining", m.Node, "address", m.Address)
		c.options.Reconciler.Wake()
	}
	return index, err
}

// checkJoin refuses a node that answers and would not be let in. It also refuses a new address of a voter that answers
// only at its old one: the other nodes would lose it. disk is that of a member, or "".
func (c *Changer) checkJoin(ctx context.Context, m *protocol.MemberChange, disk string) error {
	if m.Node == c.options.Node.ID() {
		return nil
	}

	ctx = peer.WithoutFallback(ctx)
	_, err := c.options.Control.State(ctx, raftnode.DiskAddress(m.Node, disk, m.Address))
	if isFinal(err) {
		return refusal(protocol.CodeConflict, "node %s cannot join: %v", m.Node, err)
	}

	server, votes := raftnode.Find(c.options.Node.Voters(), m.Node)
	if _, address, _ := raftnode.SplitAddress(server.Address); err != nil && votes && address != m.Address {
		if _, lost := c.options.Control.State(ctx, server.Address); lost == nil {
			return refusal(protocol.CodeConflict, "node %s answers at %s, and not at %s (%v); start it there first", m.Node,
				address, m.Address, err)
		}
	}
	return nil
}

// isFinal says whether a node has answered a dial, and would get no link even as a member.
func isFinal(err error) bool {
	if refused, ok := errors.AsType[*peer.RefusedError](err); ok {
		return slices.Contains([]protocol.Code{protocol.CodeRemoved, protocol.CodeOutdated, protocol.CodeOldProgram,
			protocol.CodeWrongCluster, protocol.CodeWrongNode, protocol.CodeUnsupported}, refused.Code)
	}
	_, otherDisk := errors.AsType[*raftnode.OtherDiskError](err)
	_, certificate := errors.AsType[*identity.RefusedError](err)
	return otherDisk || certificate || errors.Is(err, peer.ErrRefusedInTLS)
}

// propose proposes a command about members.
func (c *Changer) propose(ctx context.Context, cmd []byte) (uint64, error) {
	r, index, err := c.options.Propose(ctx, cmd)
	switch {
	case err != nil:
		return 0, err
	case r.Status == state.StatusLimit:
		return 0, refusal(protocol.CodeLimit, "%s", r.Text)
	case r.Status == state.StatusInvalid:
		return 0, refusal(protocol.CodeInvalid, "%s", r.Text)
	case !r.Status.Done():
		return 0, refusal(protocol.CodeConflict, "%s", r.Text)
	}

	return index, nil
}

// remove marks a node as removed in the replicated state, and then removes it from raft's configuration. So every later
// leader knows what is to be done. Until raft's configuration has changed, the node keeps its vote and its links, since
// a majority may need it.
func (c *Changer) remove(ctx context.Context, m *protocol.MemberChange) (uint64, error) {
	servers := c.options.Node.Servers()
	old, known := c.options.View().Member(m.Node)
	switch {
	case !known && !raftnode.Contains(servers, m.Node):
		return 0, refusal(protocol.CodeNotFound, "there is no member %s; list them: waxwing cluster members", m.Node)
	case known && old.Removed && !raftnode.Contains(servers, m.Node):
		return c.options.View().Applied(), nil
	}

	if err := c.checkRemove(ctx, m); err != nil {
		return 0, err
	}

	if m.Node == c.options.Node.ID() {
		if err := c.options.Transferer.Transfer(ctx, "", leadership.AnyVoter); err != nil {
			return 0, refusal(protocol.CodeConflict, "node %s leads, and could not transfer leadership: %v", m.Node, err)
		}
		return 0, propose.RejectedBy(propose.ErrNotLeader) // the next leader does it
	}

	index, err := c.propose(ctx, state.Encode(&state.RemoveMember{Node: m.Node, By: m.By}))
	if err != nil {
		return 0, err
	}

	c.options.Logger.Info("a node is removed", "removed", m.Node, "force", m.Force)
	for err == nil && raftnode.Contains(c.options.Node.Servers(), m.Node) {
		err = c.options.Reconciler.reconcile(ctx)
	}

	if err != nil {
		c.options.Logger.Warn("the node is to be removed, but still in raft's configuration; it is tried again",
			"removed", m.Node, "error", err)
	}
	return index, nil
}

// checkRemove refuses a removal that would stop the cluster, unless it is forced, and always one that would end it.
func (c *Changer) checkRemove(ctx context.Context, m *protocol.MemberChange) error {
	voters := c.options.Node.Voters()
	if !raftnode.Contains(voters, m.Node) {
		return nil
	}

	left := raftnode.Without(voters, m.Node)
	here := c.countFollowing(ctx, left)
	switch {
	case here == 0:
		return refusal(protocol.CodeConflict, "without node %s no member would be left in contact: nobody could lead",
			m.Node)
	case here < len(left)/2+1 && !m.Force:
		return refusal(protocol.CodeConflict,
			"without node %s the cluster would stop: of the %d members left %d are in contact, and a majority is %d; bring "+
				"one back first, or force it if you mean it", m.Node, len(left), here, len(left)/2+1)
	}

	return nil
}

// transfer makes another node lead.
func (c *Changer) transfer(ctx context.Context, node string) (uint64, error) {
	if node == c.options.Node.ID() {
		return c.options.View().Applied(), nil
	}

	if node != "" {
		switch server, found := raftnode.Find(c.options.Node.Servers(), node); {
		case !found:
			return 0, refusal(protocol.CodeNotFound, "there is no member %s; list them: waxwing cluster members", node)
		case c.options.View().IsStandby(node):
			return 0, refusal(protocol.CodeConflict, "node %s is a standby, and cannot lead", node)
		case server.Suffrage != raft.Voter:
			return 0, refusal(protocol.CodeConflict, "node %s does not vote yet, and cannot lead", node)
		}
	}

	if err := c.options.Transferer.Transfer(ctx, node, leadership.OnlyHealthy); err != nil {
		return 0, refusal(protocol.CodeConflict, "the leadership was not transferred: %v", err)
	}

	c.options.Logger.Info("leadership transferred", "asked_for", node)
	return c.options.View().Applied(), nil
}

// countFollowing counts the nodes that answer now and follow this one.
func (c *Changer) countFollowing(ctx context.Context, servers []raft.Server) int {
	here := make([]bool, len(servers))
	var requests sync.WaitGroup
	for i, s := range servers {
		if string(s.ID) == c.options.Node.ID() {
			here[i] = true
			continue
		}
		requests.Go(func() {
			state, err := c.options.Control.FollowerState(ctx, s.Address)
			here[i] = err == nil && state.Figures.Leader == c.options.Node.ID()
		})
	}

	requests.Wait()
	return len(slices.DeleteFunc(here, func(yes bool) bool { return !yes }))
}
