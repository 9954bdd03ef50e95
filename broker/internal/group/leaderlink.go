package group

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var errLinkLost = apierror.Unknown(protocol.CodeNotLeader, "the connection to the coordinator of the group was lost")

// leaderLink is this node's link to the coordinators on the leader. All members that are connected to this node share
// it.
type leaderLink struct {
	link      *peer.Link
	authority *authz.Authority

	mu            sync.Mutex
	ended         bool                           // Guarded by mu.
	last          uint64                         // Guarded by mu. The number of the last registration.
	registrations map[uint64]*remoteRegistration // Guarded by mu. By number.
}

// remoteRegistration is a registration at the leader.
type remoteRegistration struct {
	leader   *leaderLink
	number   uint64
	receiver Receiver
}

// linkTarget is the leader, once a member on this node needs a link to it.
func (c *Coordinators) linkTarget() peer.Node {
	if c.linkNeeded.Load() {
		return c.options.Replica.Leadership().Get().Remote()
	}
	return peer.Node{}
}

// leaderLink returns the link to the leader. If there is none, it returns nil, and a link is opened in the background.
func (c *Coordinators) leaderLink() *leaderLink {
	l := c.link.Load()
	if l == nil && !c.linkNeeded.Swap(true) {
		c.connector.Wake()
	}
	return l
}

// serveLeaderLink uses a link until it ends.
func (c *Coordinators) serveLeaderLink(ctx context.Context, conn *peer.Conn) error {
	l := &leaderLink{authority: c.options.Authority, registrations: map[uint64]*remoteRegistration{}}
	l.link = peer.NewLink(conn, peer.LinkOptions{FrameBytesMax: protocol.LeaseFrameBytesMax, Independent: true,
		OnMessage: l.onMessage})
	c.link.Store(l)
	c.onConnected()
	err := l.link.Run(ctx)
	c.link.Store(nil)
	l.end()
	return err
}

// end tells all members that their registrations are lost.
func (l *leaderLink) end() {
	l.mu.Lock()
	lost := l.registrations
	l.ended = true
	l.registrations = nil
	l.mu.Unlock()
	for _, r := range lost {
		r.receiver.Ended(errLinkLost)
	}
}

// register registers a member at the leader without waiting for an answer: the registration is valid until the leader
// ends it. It returns nil if the link has ended.
func (l *leaderLink) register(g *groupstate.Group, m *Member, held []protocol.HeldRecord) Registration {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.ended {
		return nil
	}

	l.last++
	r := &remoteRegistration{l, l.last, m.Receiver}
	l.registrations[r.number] = r
	l.link.Notify(&protocol.LeaseJoin{Registration: r.number, RevocationVer: l.authority.Version().Revocations,
		Group: string(g.Name), ID: uint64(g.ID), Resets: g.Resets, Member: m.Name, Principal: string(m.Principal),
		SPKI: m.SPKI[:], Window: uint32(m.Window), Held: held, Epoch: m.Epoch, Buffers: m.Buffers,
		Address: m.Address})
	return r
}

// Settle implements Registration.
func (r *remoteRegistration) Settle(items []protocol.Settlement, done func(*protocol.Settled, *apierror.Error)) {
	ask(r.leader, &protocol.LeaseSettle{Registration: r.number,
		RevocationVer: r.leader.authority.Version().Revocations, Items: items}, done)
}

// Detach implements Registration.
func (r *remoteRegistration) Detach(held []protocol.HeldRecord, done func(int, *apierror.Error)) {
	m := &protocol.LeaseDetach{Registration: r.number, RevocationVer: r.leader.authority.Version().Revocations,
		Held: held}
	ask(r.leader, m, func(a *protocol.Settled, fail *apierror.Error) {
		switch {
		case fail != nil:
			done(0, fail)
		case len(a.Stale) > 0: // Stale[0] is the index of the first lease that was not moved.
			done(int(min(a.Stale[0], uint64(len(held)))), nil)
		default:
			done(len(held), nil)
		}
	})
}

// settleDetached forwards settlements to the leader. done may keep the answer.
func (l *leaderLink) settleDetached(m *protocol.PeerTakeSettle, done func(*protocol.TakeSettled, *apierror.Error)) {
	ask(l, m, func(a *protocol.TakeSettled, fail *apierror.Error) {
		if fail == nil {
			a = &protocol.TakeSettled{Applied: a.Applied, Errors: slices.Clone(a.Errors)}
		}
		done(a, fail)
	})
}

// ask sends a request to the leader. The answer is valid until done returns.
func ask[A protocol.Message](l *leaderLink, m protocol.Message, done func(A, *apierror.Error)) {
	l.link.Request(m, func(answer protocol.Message, _ error) {
		var none A
		switch m := answer.(type) {
		case A:
			done(m, nil)
		case *protocol.Error:
			done(none, apierror.FromMessage(m))
		default:
			done(none, errLinkLost)
		}
	})
}

// GiveBack implements Registration.
func (r *remoteRegistration) GiveBack(leased lease.Range, after time.Duration) {
	r.leader.link.Notify(&protocol.LeaseReturn{Registration: r.number, Range: toWireRange(leased),
		DelayMs: uint64(after.Milliseconds())})
}

// Leave implements Registration.
func (r *remoteRegistration) Leave(delivered []protocol.HeldRecord) {
	r.leader.remove(r.number)
	r.leader.link.Notify(&protocol.LeaseLeave{Registration: r.number, Held: delivered})
}

// Suspend implements Registration.
func (r *remoteRegistration) Suspend(sent []protocol.HeldRecord) {
	r.leader.remove(r.number)
	r.leader.link.Notify(&protocol.LeaseLeave{Registration: r.number, Lost: true, Held: sent})
}

// Demand implements Registration.
func (r *remoteRegistration) Demand(d *protocol.Demand) {
	r.leader.link.Notify(&protocol.Demand{Sub: r.number, Records: d.Records, HasHeld: d.HasHeld, Held: d.Held})
}

func toWireRange(leased lease.Range) protocol.LeasedRange {
	return protocol.LeasedRange{ID: uint64(leased.Partition), Offset: int64(leased.Offset),
		Count: leased.Count, Attempt: leased.Attempt}
}

func fromWireRange(r *protocol.LeasedRange) lease.Range {
	return lease.Range{Record: lease.Record{Partition: topic.PartitionID(r.ID), Offset: topic.Offset(r.Offset)},
		Count: r.Count, Attempt: r.Attempt}
}

// onMessage handles messages from the leader that are not answers.
func (l *leaderLink) onMessage(_ uint64, m protocol.Message) error {
	switch m := m.(type) {
	case *protocol.LeaseAssign:
		r := l.find(m.Registration)
		if r == nil {
			return nil // The member has left meanwhile, which frees these records.
		}
		ranges := make([]lease.Range, len(m.Ranges))
		for i := range m.Ranges {
			ranges[i] = fromWireRange(&m.Ranges[i])
		}
		r.receiver.Leased(ranges, m.Applied)
	case *protocol.Event:
		if r := l.find(m.Sub); r != nil && m.Type == protocol.EventRecall {
			r.receiver.Recall()
		}
	case *protocol.LeaseEnd:
		if r := l.remove(m.Registration); r != nil {
			r.Leave(nil) // The leader keeps the registration's number until this node leaves it.
			r.receiver.Ended(apierror.New(m.Code, m.Text))
		}
	default:
		return fmt.Errorf("the leader sent %v", m.Kind())
	}
	return nil
}

// find returns a registration, or nil if there is none.
func (l *leaderLink) find(number uint64) *remoteRegistration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.registrations[number]
}

// remove removes a registration and returns it, or nil if there is none.
func (l *leaderLink) remove(number uint64) *remoteRegistration {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.registrations[number]
	delete(l.registrations, number)
	return r
}

// describe asks for what only the leader knows of a group. If it gets no answer, the result is zero.
func (l *leaderLink) describe(ctx context.Context, name topic.Name) protocol.GroupInfo {
	answer, err := l.link.Call(ctx, &protocol.GroupGet{Name: string(name)})
	if m, ok := answer.(*protocol.ConsumerGroup); ok && err == nil {
		return m.Info
	}
	return protocol.GroupInfo{}
}
