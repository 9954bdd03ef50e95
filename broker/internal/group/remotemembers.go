package group

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// remoteQueueBytes is how much may wait to be sent to another node. Beyond it, nothing more is read from the node.
const remoteQueueBytes = 1 << 20

// remoteMembers are the members of groups that are connected to another node, as seen by the leader. One link carries
// all of them.
type remoteMembers struct {
	coordinators *Coordinators
	link         *peer.Link
	members      map[uint64]*member // Owned by the link's reader. By the number of the registration.

	describing sync.WaitGroup // the goroutines that answerLater has started
	describers chan struct{}  // holds one element for each of them
}

// remoteReceiver sends the leases of one member to its node.
type remoteReceiver struct {
	link   *peer.Link
	number uint64
}

// Leased implements Receiver. The members' windows limit how much can queue up on the link.
func (r remoteReceiver) Leased(ranges []lease.Range, index uint64) {
	m := &protocol.LeaseAssign{Registration: r.number, Applied: index}
	for _, leased := range ranges {
		m.Ranges = append(m.Ranges, toWireRange(leased))
	}
	r.link.Notify(m)
}

// Recall implements Receiver.
func (r remoteReceiver) Recall() {
	r.link.Notify(&protocol.Event{Type: protocol.EventRecall, Sub: r.number})
}

// Ended implements Receiver.
func (r remoteReceiver) Ended(fail *apierror.Error) {
	r.link.Notify(&protocol.LeaseEnd{Registration: r.number, Code: fail.Code(), Text: fail.Text()})
}

// ServeNode serves the members that another node registers over a link, until the link ends. The members can then
// come back on any node.
func (c *Coordinators) ServeNode(conn *peer.Conn) {
	r := &remoteMembers{coordinators: c, members: map[uint64]*member{}, describers: make(chan struct{}, describersMax)}
	defer r.describing.Wait()

	r.link = peer.NewLink(conn, peer.LinkOptions{FrameBytesMax: protocol.LeaseFrameBytesMax, Independent: true,
		QueueBytesMax: remoteQueueBytes, OnMessage: r.onMessage})
	err := r.link.Run(context.Background())
	c.options.Logger.Info("a link to members of groups ended", "peer", conn.Node(), "members", len(r.members), "error",
		err)

	// It is unknown which records have reached the members, so they keep all their leases.
	for _, m := range r.members {
		m.suspend(func(lease.Record, uint64) bool { return true })
	}
}

// onMessage handles a message from the other node. It runs on the link's reader, which all members of that node share,
// so requests that need the log are answered from callbacks. An error ends the link. Notifications for an unknown
// registration are ignored: the other node may have sent them before it learned that the join was refused.
func (r *remoteMembers) onMessage(id uint64, m protocol.Message) error {
	switch m := m.(type) {
	case *protocol.LeaseJoin:
		if r.members[m.Registration] != nil {
			return fmt.Errorf("registration %d exists already", m.Registration)
		}
		if fail := r.join(m); fail != nil {
			remoteReceiver{r.link, m.Registration}.Ended(fail)
		}
	case *protocol.LeaseSettle:
		r.settle(id, m)
	case *protocol.LeaseDetach:
		r.detach(id, m)
	case *protocol.PeerTakeSettle:
		r.coordinators.settleDetached(m, func(a *protocol.TakeSettled, fail *apierror.Error) { r.reply(id, a, fail) })
	case *protocol.LeaseReturn:
		if member := r.members[m.Registration]; member != nil {
			member.GiveBack(fromWireRange(&m.Range), time.Duration(min(m.DelayMs, groupstate.DelayMsMax))*time.Millisecond)
		}
	case *protocol.LeaseLeave:
		if member := r.members[m.Registration]; member != nil {
			delete(r.members, m.Registration)
			if m.Lost {
				member.Suspend(m.Held)
			} else {
				member.Leave(m.Held)
			}
		}
	case *protocol.Demand:
		if member := r.members[m.Sub]; member != nil {
			member.Demand(m)
		}
	case *protocol.LeaseFind:
		find := protocol.LeaseFind{ID: m.ID, Offset: m.Offset, Groups: slices.Clone(m.Groups)} // The link reuses m.
		r.answerLater(id, ErrUnreachable.Message(), func() protocol.Message { return r.coordinators.findLocalLeases(&find) })
	case *protocol.LeaseOperate:
		r.coordinators.operate(m, func(a *protocol.Settled, fail *apierror.Error) { r.reply(id, a, fail) })
	case *protocol.LeaseCount:
		r.count(id, m)
	case *protocol.GroupGet:
		r.describe(id, topic.Name(m.Name))
	default:
		return fmt.Errorf("the other node sent %v", m.Kind())
	}
	return nil
}

var errRevocationsBehind = apierror.Rejected(protocol.CodeStale,
	"this node has not applied the latest revocations yet; try again")

// join registers a member that is connected to the other node, or says why not.
func (r *remoteMembers) join(m *protocol.LeaseJoin) *apierror.Error {
	options := &r.coordinators.options
	if m.Window == 0 || m.Window > WindowMax || len(m.SPKI) != 32 {
		return apierror.Invalid("invalid window of %d records or key hash of %d bytes", m.Window, len(m.SPKI))
	}

	// Only the other node has checked the member's certificate, so it must know all revocations that the leader knows.
	if m.RevocationVer < options.Authority.Version().Revocations {
		return errRevocationsBehind
	}
	if !options.Replica.IsLeader() {
		return errNotCoordinator
	}

	group, fail := Current(options.Replica.View(), topic.Name(m.Group), topic.GroupID(m.ID), m.Resets)
	if fail != nil {
		return fail
	}

	coord := r.coordinators.coordinatorOf(group)
	if coord == nil {
		return errNotCoordinator
	}

	member := &member{coordinator: coord, node: r.link.Node(), Member: Member{Name: m.Member,
		Principal: identity.Principal(m.Principal), SPKI: [32]byte(m.SPKI), Window: int(m.Window),
		Receiver: remoteReceiver{r.link, m.Registration}, Epoch: m.Epoch, Buffers: m.Buffers, Address: m.Address}}

	// The entry stays even if the join fails. The other node removes it with LeaseLeave.
	r.members[m.Registration] = member
	return coord.join(member, m.Held)
}

// settle passes a member's settlements to the coordinator.
func (r *remoteMembers) settle(id uint64, m *protocol.LeaseSettle) {
	if fail := CheckSettlements(m.Items); fail != nil {
		r.reply(id, nil, fail)
		return
	}
	if member := r.requester(id, m.Registration, m.RevocationVer); member != nil {
		member.Settle(m.Items, func(a *protocol.Settled, fail *apierror.Error) { r.reply(id, a, fail) })
	}
}

// detach moves leases of a member to its identity.
func (r *remoteMembers) detach(id uint64, m *protocol.LeaseDetach) {
	member := r.requester(id, m.Registration, m.RevocationVer)
	all := len(m.Held)
	if member == nil {
		return
	}

	member.Detach(m.Held, func(count int, fail *apierror.Error) {
		answer := &protocol.Settled{}
		if count < all {
			answer.Stale = []uint64{uint64(count)}
		}
		r.reply(id, answer, fail)
	})
}

// requester returns the member that has sent a request. Otherwise it replies with an error, and returns nil.
func (r *remoteMembers) requester(id, registration, revocationVer uint64) *member {
	switch member := r.members[registration]; {
	case member == nil:
		r.reply(id, nil, errNotCoordinator)
	case revocationVer < r.coordinators.options.Authority.Version().Revocations:
		r.reply(id, nil, errRevocationsBehind)
	default:
		return member
	}
	return nil
}

func (r *remoteMembers) reply(id uint64, answer protocol.Message, fail *apierror.Error) {
	if fail != nil {
		answer = fail.Message()
	}
	r.link.Reply(id, answer)
}
