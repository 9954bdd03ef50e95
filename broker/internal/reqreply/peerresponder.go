package reqreply

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// peerResponder is a link over which another node sends requests to the responders of this one.
type peerResponder struct {
	router *Router
	node   string
	link   *peer.Link

	answerQuery QueryHandler

	// Guarded by Router.mu. The changes that wait for room on the link, and whether each is an addition.
	postponed map[protocol.Responder]bool
}

// patternsPerFrame keeps RESPONDERS frames inside their limit.
const patternsPerFrame = 1_000

// QueryHandler answers the messages of another node that are no requests of its clients. The answer may be nil. An
// error ends the link.
type QueryHandler func(from string, m protocol.Message, isCongested bool) (answer protocol.Message, err error)

// ServeNode serves the requests that another node sends over a link, until the link ends.
func (rt *Router) ServeNode(c *peer.Conn, answerQuery QueryHandler) {
	remote := &peerResponder{router: rt, node: c.Node(), answerQuery: answerQuery}
	remote.link = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: protocol.RequestFrameBytesMax, Independent: true,
		OnMessage: remote.onMessage})

	// Both steps happen under one lock, so that the other node misses no change after the first list.
	rt.mu.Lock()
	rt.peerLinks[remote] = struct{}{}
	for list := range slices.Chunk(slices.Collect(maps.Keys(rt.identities)), patternsPerFrame) {
		remote.link.Notify(&protocol.Responders{Joined: list})
	}
	for list := range slices.Chunk(rt.responders.Patterns(), patternsPerFrame) {
		remote.link.Notify(&protocol.Responders{Added: list})
	}
	rt.mu.Unlock()

	// The other node is evidently up, so the link in the opposite direction need not wait for its next try.
	rt.wakePeer(c.Node())
	err := remote.link.Run(context.Background())
	rt.node.ReadReplicas.OnLinkEnded(c.Node())

	rt.mu.Lock()
	delete(rt.peerLinks, remote)
	rt.mu.Unlock()
	rt.node.Logger.Debug("link for requests ended", "peer", c.Node(), "error", err)
}

// Announcements wait for announceDelay if the link is congested. After that they have a higher limit than answers, so
// that answers cannot keep them waiting for ever.
const (
	announceDelay     = 100 * time.Millisecond
	announceLinkBytes = 2*nodeLinkBytes + protocol.RequestFrameBytesMax
)

// announceLocked tells the other nodes that an identity of a pattern was added or removed, or, without an identity, the
// pattern itself. Changes that wait for a congested link cancel each other out, so a client cannot pile them up.
func (rt *Router) announceLocked(change protocol.Responder, added bool) {
	for remote := range rt.peerLinks {
		if remote.postponed == nil && remote.link.QueuedBytes() < nodeLinkBytes {
			remote.announce(change, added)
			continue
		}

		if remote.postponed == nil {
			remote.postponed = map[protocol.Responder]bool{}
			time.AfterFunc(announceDelay, remote.announcePostponed)
		}
		if _, waits := remote.postponed[change]; waits {
			delete(remote.postponed, change)
		} else {
			remote.postponed[change] = added
		}
	}
}

// announcePostponed sends the changes that have waited. A link that has ended has an empty queue, so the retries stop.
func (r *peerResponder) announcePostponed() {
	r.router.mu.Lock()
	defer r.router.mu.Unlock()
	if r.link.QueuedBytes() >= announceLinkBytes {
		time.AfterFunc(announceDelay, r.announcePostponed)
		return
	}

	for change, added := range r.postponed {
		r.announce(change, added)
	}
	r.postponed = nil
}

func (r *peerResponder) announce(change protocol.Responder, added bool) {
	m := &protocol.Responders{}
	switch {
	case change.Identity == "" && added:
		m.Added = []string{change.Pattern}
	case change.Identity == "":
		m.Removed = []string{change.Pattern}
	case added:
		m.Joined = []protocol.Responder{change}
	default:
		m.Left = []protocol.Responder{change}
	}
	r.link.Notify(m)
}

func (r *peerResponder) onMessage(id uint64, m protocol.Message) error {
	if call, ok := m.(*protocol.PeerCall); ok {
		return r.onCall(id, call)
	}

	answer, err := r.answerQuery(r.node, m, r.link.QueuedBytes() >= nodeLinkBytes/2)
	if answer != nil {
		r.link.Reply(id, answer)
	}
	return err
}

// onCall gives a request to a responder of this node.
func (r *peerResponder) onCall(id uint64, m *protocol.PeerCall) error {
	name, err := topic.ParseName(m.Topic)
	if err != nil {
		r.answer(id, nil, apierror.From(r.router.node.Logger, err))
		return nil
	}

	// Only the other node has checked the requester. That check counts only if it used the same policy and revocations.
	r.router.node.Authority.CatchUp()
	authVersion := cluster.AuthVersion{Policy: m.PolicyVer, Revocations: m.RevocationVer}
	if authVersion != r.router.node.Authority.Version() {
		r.answer(id, nil, apierror.Rejected(protocol.CodeStale,
			"the nodes do not have the same policy and revocations yet; try again"))
		return nil
	}

	timeout := min(time.Duration(m.TimeoutMs)*time.Millisecond, requestTimeoutMax)
	fail := r.router.assign(&pendingRequest{topic: name, until: time.Now().Add(timeout), publisher: m.Publisher,
		spki: m.SPKI, authVersion: authVersion, record: m.Record,
		done: func(reply *protocol.Reply, fail *apierror.Error) { r.answer(id, reply, fail) }})
	if fail != nil {
		r.answer(id, nil, fail)
	}
	return nil
}

// answer sends a reply, or its error.
func (r *peerResponder) answer(id uint64, reply *protocol.Reply, fail *apierror.Error) {
	if fail == nil && r.link.QueuedBytes() >= nodeLinkBytes {
		fail = unanswered(protocol.CodeOverloaded,
			"the response was dropped, because the connection between two nodes is too slow")
	}
	if fail != nil {
		r.link.Reply(id, fail.Message())
		return
	}
	r.link.Reply(id, reply)
}
