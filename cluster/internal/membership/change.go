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
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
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

// Change makes the leader carry out a change, and waits up to changeTimeout for there to be a leader. auth names the
// policy and revocation list that allowed the request. Repeating a request is safe. Errors are *ChangeError and
// *propose.OutcomeError.
func (c *Changer) Change(ctx context.Context, auth propose.AuthVersion, want *protocol.MemberChange) (index uint64,
	err error) {
	if c.options.Control == nil && want.Action != protocol.ActionClock && want.Action != protocol.ActionFinalize {
		return 0, refusal(protocol.CodeInvalid,
			"this node is alone; to add nodes, list it and them in cluster.join, restart it with the same data directory, "+
				"and run waxwing cluster join")
	}

	// The versions travel with the request, so that the leader can refuse one that an outdated policy has allowed.
	request := *want
	request.PolicyVer = auth.Policy
	request.RevocationVer = auth.Revocations

	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	// ErrNotLeader means that another attempt is safe. Every other result is final.
	for {
		l, changed := c.options.Node.Leader().Watch()
		if index, err = c.try(ctx, l, &request); !errors.Is(err, propose.ErrNotLeader) {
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
func (c *Changer) try(ctx context.Context, l leader.Info, request *protocol.MemberChange) (uint64, error) {
	if l.Self {
		return c.change(ctx, request)
	}
	if l.ID == "" {
		return 0, propose.RejectedBy(propose.ErrNotLeader)
	}

	answer, err := c.options.Control.Request(ctx, l.ID, l.Address, request)
	switch {
	case errors.Is(err, control.ErrSent) && request.Action == protocol.ActionTransfer:
		// The leader may have acted, and a repeat could move leadership a second time.
		return 0, propose.UnknownAfter(err)
	case err != nil: // the request did not arrive, or is safe to repeat
		return 0, propose.RejectedBy(fmt.Errorf("%w: %w", propose.ErrNotLeader, err))
	}

	switch a := answer.(type) {
	case *protocol.OK:
		return a.Applied, nil
	case *protocol.Error:
		return 0, changeError(l.ID, a)
	}
	return 0, propose.UnknownAfter(fmt.Errorf("node %s responded with %v", l.ID, answer.Kind()))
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
func (c *Changer) OnMemberChange(ctx context.Context, request *protocol.MemberChange) protocol.Message {
	return answerOf(c.change(ctx, request))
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

// change carries out a request on the leader. The lock keeps other changes and transfers from invalidating its checks.
func (c *Changer) change(ctx context.Context, request *protocol.MemberChange) (uint64, error) {
	if err := c.lock(ctx); err != nil {
		return 0, err
	}
	defer c.options.Lock.Release()

	// The versions are compared after the lock is taken, because the policy may have changed during the wait.
	if own, _ := c.options.CurrentAuth(); request.PolicyVer < own.Policy || request.RevocationVer < own.Revocations {
		return 0, propose.RejectedBy(propose.ErrStaleAuth)
	}

	switch request.Action {
	case protocol.ActionJoin, protocol.ActionStandby:
		return c.join(ctx, request)
	case protocol.ActionRemove:
		return c.remove(ctx, request)
	case protocol.ActionReplace:
		return c.replace(ctx, request.Node, request.By)
	case protocol.ActionTransfer:
		return c.transfer(ctx, request.Node)
	case protocol.ActionFinalize:
		return c.finalize(ctx, format.ClusterVersion(request.Version))
	case protocol.ActionClock:
		index, err := c.options.AcceptClocks(ctx)
		if _, proposed := errors.AsType[*propose.OutcomeError](err); err != nil && !proposed {
			err = refusal(protocol.CodeConflict, "%v", err)
		}
		return index, err
	}

	return 0, refusal(protocol.CodeUnsupported, "this node does not support the membership action %d; upgrade it",
		request.Action)
}

// join adds a node, even one that was removed, or changes the address of a member. With ActionStandby the node becomes
// a standby. join changes the replicated state, and leaves raft's configuration to the Reconciler. If this leader is to
// become a standby, join transfers leadership instead, and returns ErrNotLeader so that the next leader is asked.
func (c *Changer) join(ctx context.Context, request *protocol.MemberChange) (uint64, error) {
	if !isDialable(request.Address) {
		return 0, refusal(protocol.CodeInvalid,
			"the address %q is not valid; give the HOST:PORT at which other nodes reach node %s", request.Address, request.Node)
	}

	next, _ := c.options.View().Member(request.Node)
	if next.Removed && raftnode.Contains(c.options.Node.Servers(), request.Node) {
		return 0, refusal(protocol.CodeConflict, "node %s is still being removed; try again", request.Node)
	}
	if next.Standby && request.Action != protocol.ActionStandby {
		return 0, refusal(protocol.CodeConflict, "node %s is a standby; to move it, add --standby; to let it vote, remove "+
			"it and join it with an empty data directory", request.Node)
	}

	// The node itself is not counted, so that a member of a full cluster can still change its address.
	list, _ := allMembers(c.options.Node.Servers(), c.options.View())
	members, disk := 0, ""
	for _, member := range list {
		switch {
		case member.ID == request.Node:
			disk = member.Disk
			continue
		case member.Peer == request.Address:
			return 0, refusal(protocol.CodeConflict,
				"%s is the address of node %s; choose another address, or remove that node first", request.Address, member.ID)
		}
		members++
	}

	if members >= NodesMax {
		return 0, refusal(protocol.CodeLimit, "the cluster has %d members, which is the limit; remove one first",
			members)
	}
	if err := c.checkJoin(ctx, request, disk); err != nil {
		return 0, err
	}

	next.Node = request.Node
	next.Peer = request.Address
	cmd := state.Encode(&memberstate.SetMember{Member: next})
	if request.Action == protocol.ActionStandby {
		if err := c.prepareStandby(ctx, request); err != nil {
			return 0, err
		}
		cmd = state.Encode(&memberstate.SetStandby{Node: request.Node, Peer: request.Address})
	} else if next.Removed {
		// A removed name comes back as a new member, and its old disk stays retired.
		cmd = state.Encode(&memberstate.ReplaceMember{Node: request.Node, Peer: request.Address, By: request.By})
	}

	index, err := c.propose(ctx, cmd)
	if err == nil {
		c.options.Logger.Info("a node may join", "joining", request.Node, "address", request.Address)
		c.options.Reconciler.Wake()
	}
	return index, err
}

// isDialable reports whether an address names a specific host and port, unlike a listen address such as ":0".
func isDialable(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	return host != "" && !net.ParseIP(host).IsUnspecified() && port != "" && port != "0"
}

// checkJoin contacts the node at its new address. It refuses a node that answers but could never get a link; a silent
// node may be started later. It also refuses to move a voter that answers only at its old address, because the other
// nodes would lose contact with it. disk is the known disk of a member, or "".
func (c *Changer) checkJoin(ctx context.Context, request *protocol.MemberChange, disk string) error {
	if request.Node == c.options.Node.ID() {
		return nil
	}

	ctx = peer.WithoutFallback(ctx)
	_, err := c.options.Control.State(ctx, raftnode.DiskAddress(request.Node, disk, request.Address))
	if isPermanentRefusal(err) {
		return refusal(protocol.CodeConflict, "node %s cannot join: %v", request.Node, err)
	}

	server, votes := raftnode.Find(c.options.Node.Voters(), request.Node)
	if _, address, _ := raftnode.SplitAddress(server.Address); err != nil && votes && address != request.Address {
		if _, lost := c.options.Control.State(ctx, server.Address); lost == nil {
			return refusal(protocol.CodeConflict, "node %s responds at %s, and not at %s (%v); start it there first",
				request.Node, address, request.Address, err)
		}
	}
	return nil
}

// isPermanentRefusal says whether a node has answered a dial, and would get no link even as a member.
func isPermanentRefusal(err error) bool {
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
	case r.Status == apply.StatusLimit:
		return 0, refusal(protocol.CodeLimit, "%s", r.Text)
	case r.Status == apply.StatusInvalid:
		return 0, refusal(protocol.CodeInvalid, "%s", r.Text)
	case !r.Status.Done():
		return 0, refusal(protocol.CodeConflict, "%s", r.Text)
	}

	return index, nil
}

// remove marks a node as removed in the replicated state, and then removes it from raft's configuration. So every later
// leader knows what is to be done. Until raft's configuration has changed, the node keeps its vote and its links, since
// a majority may need it.
func (c *Changer) remove(ctx context.Context, request *protocol.MemberChange) (uint64, error) {
	servers := c.options.Node.Servers()
	old, known := c.options.View().Member(request.Node)
	switch {
	case !known && !raftnode.Contains(servers, request.Node):
		return 0, refusal(protocol.CodeNotFound, "there is no member %s; list them: waxwing cluster members", request.Node)
	case known && old.Removed && !raftnode.Contains(servers, request.Node):
		return c.options.View().Applied(), nil // a repeated request
	}

	if err := c.checkRemove(ctx, request); err != nil {
		return 0, err
	}
	if err := c.checkIssuerStays(ctx, request); err != nil {
		return 0, err
	}

	// A leader does not remove itself. After the transfer, ErrNotLeader makes Change ask the new leader.
	if request.Node == c.options.Node.ID() {
		if err := c.options.Transferer.Transfer(ctx, "", leadership.AnyVoter); err != nil {
			return 0, refusal(protocol.CodeConflict, "node %s leads, and could not transfer leadership: %v", request.Node, err)
		}
		return 0, propose.RejectedBy(propose.ErrNotLeader)
	}

	if err := c.registerDisk(ctx, request.Node); err != nil {
		return 0, err
	}

	index, err := c.propose(ctx, state.Encode(&memberstate.RemoveMember{Node: request.Node, By: request.By}))
	if err != nil {
		return 0, err
	}

	c.options.Logger.Info("a node is removed", "removed", request.Node, "force", request.Force)

	// Each call makes one change, which may be for another node.
	for err == nil && raftnode.Contains(c.options.Node.Servers(), request.Node) {
		err = c.options.Reconciler.reconcile(ctx)
	}

	// The removal is committed, so the request has succeeded. The Reconciler finishes it in the background.
	if err != nil {
		c.options.Logger.Warn("the node is to be removed, but still in Raft's configuration; retrying; no action is "+
			"needed while a majority of the nodes runs",
			"removed", request.Node, "error", err)
	}
	return index, nil
}

// registerDisk records a node's disk if the Registrar has not done so yet. A removal retires only the recorded disk,
// and without one the node would never learn that it was removed.
func (c *Changer) registerDisk(ctx context.Context, node string) error {
	member, _ := c.options.View().Member(node)
	server, _ := raftnode.Find(c.options.Node.Servers(), node)
	disk := c.options.Directory.diskOf(server)
	if disk == "" || member.Disk != "" || member.Removed || member.Retired(disk) {
		return nil
	}

	member.Node = node
	member.Disk = disk
	_, err := c.propose(ctx, state.Encode(&memberstate.SetMember{Member: member}))
	return err
}

// checkRemove refuses to remove a voter if no majority of the remaining voters is in contact. Force overrides that,
// unless none of them is in contact.
func (c *Changer) checkRemove(ctx context.Context, request *protocol.MemberChange) error {
	voters := c.options.Node.Voters()
	if !raftnode.Contains(voters, request.Node) {
		return nil
	}

	left := raftnode.Without(voters, request.Node)
	inContact := c.countFollowing(ctx, left)
	switch {
	case inContact == 0:
		return refusal(protocol.CodeConflict, "without node %s no member would be left in contact: nobody could lead",
			request.Node)
	case inContact < len(left)/2+1 && !request.Force:
		return refusal(protocol.CodeConflict,
			"without node %s the cluster would stop: of the %d members left %d are in contact, and a majority is %d; bring "+
				"one back first, or use --force", request.Node, len(left), inContact, len(left)/2+1)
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
	inContact := make([]bool, len(servers))
	var requests sync.WaitGroup
	for i, s := range servers {
		if string(s.ID) == c.options.Node.ID() {
			inContact[i] = true
			continue
		}
		requests.Go(func() {
			state, err := c.options.Control.FollowerState(ctx, s.Address)
			inContact[i] = err == nil && state.Figures.Leader == c.options.Node.ID()
		})
	}

	requests.Wait()
	return len(slices.DeleteFunc(inContact, func(yes bool) bool { return !yes }))
}
