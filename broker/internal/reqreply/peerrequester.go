package reqreply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Every node opens a link to every other node for the requests of its clients. The other node announces the patterns
// and identities of its responders and their changes, and answers requests. The announcements end with the link.

const (
	peersInterval  = time.Second // interval of the check for new nodes
	redialPauseMin = 100 * time.Millisecond
	redialPauseMax = 30 * time.Second

	// nodeLinkBytes limits the bytes queued for a node. Beyond it the node gets no requests, and large answers are
	// dropped.
	nodeLinkBytes = 8 << 20
)

// peerRequester sends requests to the responders of another node.
type peerRequester struct {
	router    *Router
	node      peer.Node
	connector *peer.Reconnector

	link       *peer.Link                      // Guarded by Router.mu. It is nil while no link is open.
	unlinkedAt time.Time                       // Guarded by Router.mu. Since when no link is open.
	entries    map[string]*Entry[*peerPattern] // Guarded by Router.mu. By pattern.
	identities map[string]map[string]bool      // Guarded by Router.mu. Those of the responders, by pattern.
}

// peerPattern stands for the responders of another node for one pattern.
type peerPattern struct {
	requester *peerRequester
	pattern   string
}

// availability reports whether one of the responders may receive a request on a topic, and whether the link has room.
// The caller holds Router.mu.
func (p *peerPattern) availability(current *policy.Policy, name topic.Name) Availability {
	identities := p.requester.identities[p.pattern]
	isAllowed := len(identities) == 0 // A node of an earlier release names none.
	for identity := range identities {
		if current.For(identity).Decide(policy.Consume, name).Allow {
			isAllowed = true
			break
		}
	}

	switch {
	case !isAllowed:
		return Denied
	case p.requester.link.QueuedBytes() >= nodeLinkBytes:
		return Busy
	}
	return Free
}

// Run keeps links for requests to all other nodes until ctx ends.
func (rt *Router) Run(ctx context.Context) {
	var links sync.WaitGroup
	defer links.Wait()

	// The key includes the address, so a node that has moved gets a new link.
	cancels := map[peer.Node]context.CancelFunc{}
	for range tick.NowAndEvery(ctx, peersInterval) {
		others := rt.node.Replica.OtherNodes()
		for node, end := range cancels {
			if !slices.Contains(others, node) {
				end()
				delete(cancels, node)
			}
		}

		for _, node := range others {
			if cancels[node] == nil {
				ctx, cancel := context.WithCancel(ctx)
				cancels[node] = cancel
				requester := rt.addPeer(node)
				links.Go(func() { requester.connector.Run(ctx) })
			}
		}
	}
}

// addPeer makes a requester for a node, or for its new address.
func (rt *Router) addPeer(node peer.Node) *peerRequester {
	requester := &peerRequester{router: rt, node: node, unlinkedAt: time.Now()}
	requester.connector = peer.NewReconnector(peer.ReconnectorOptions{Target: func() peer.Node { return node },
		Dial: func(ctx context.Context, to peer.Node) (*peer.Conn, error) {
			return rt.node.Replica.OpenLink(ctx, to, protocol.PeerRequest)
		},
		Serve: requester.serve,
		Failed: func(to peer.Node, err error) {
			rt.node.Logger.Debug("no link for requests", "peer", to.ID, "error", err)
		},
		PauseMin: redialPauseMin, PauseMax: redialPauseMax})

	rt.mu.Lock()
	defer rt.mu.Unlock()

	rt.peers[node.ID] = requester
	return requester
}

// serve uses a link until it ends.
func (r *peerRequester) serve(ctx context.Context, c *peer.Conn) error {
	l := peer.NewLink(c, peer.LinkOptions{FrameBytesMax: protocol.RequestFrameBytesMax, Independent: true,
		OnMessage: r.onResponders})
	rt := r.router

	rt.mu.Lock()
	r.link, r.entries = l, map[string]*Entry[*peerPattern]{}
	r.identities = map[string]map[string]bool{}
	rt.mu.Unlock()

	err := l.Run(ctx)
	rt.mu.Lock()
	defer rt.mu.Unlock()

	for _, entry := range r.entries {
		rt.peerResponders.Remove(entry)
	}

	r.link = nil
	r.entries = nil
	r.identities = nil
	r.unlinkedAt = time.Now()
	return err
}

// onResponders notes for which patterns the node has responders, and their identities.
func (r *peerRequester) onResponders(_ uint64, message protocol.Message) error {
	m, ok := message.(*protocol.Responders)
	if !ok {
		return fmt.Errorf("the other node sent %v", message.Kind())
	}

	rt := r.router
	rt.mu.Lock()
	defer rt.mu.Unlock()

	for _, joined := range m.Joined {
		if r.identities[joined.Pattern] == nil {
			r.identities[joined.Pattern] = map[string]bool{}
		}
		r.identities[joined.Pattern][joined.Identity] = true
	}

	for _, left := range m.Left {
		delete(r.identities[left.Pattern], left.Identity)
		if len(r.identities[left.Pattern]) == 0 {
			delete(r.identities, left.Pattern)
		}
	}

	for _, text := range m.Added {
		p, err := topic.ParsePattern(text)
		if err != nil {
			return err
		}
		if r.entries[text] == nil {
			r.entries[text] = &Entry[*peerPattern]{Responder: &peerPattern{r, text}, Pattern: p, Window: assignedMax}
			rt.peerResponders.Add(r.entries[text])
		}
	}

	for _, text := range m.Removed {
		if entry := r.entries[text]; entry != nil {
			rt.peerResponders.Remove(entry)
			delete(r.entries, text)
		}
	}
	return nil
}

// forwardRequest gives a request to another node that has responders for it. localFail says why no responder on this
// node took the request, and is returned if no other node has responders either. If other nodes have responders but
// their links are full, the error says that they are busy. After nil, the outcome goes to request.done.
func (rt *Router) forwardRequest(request *pendingRequest, localFail *apierror.Error) *apierror.Error {
	current := rt.node.Authority.Policy()

	// Pick counts the request as open at the chosen node, until Done.
	rt.mu.Lock()
	entry, busy := rt.peerResponders.Pick(request.topic,
		func(p *peerPattern) Availability { return p.availability(current, request.topic) })
	if entry == nil {
		rt.mu.Unlock()
		if busy {
			return noResponderError(request.topic, true)
		}
		return localFail
	}

	// The link is read under the lock, because serve clears it when the link ends.
	requester := entry.Responder.requester
	link := requester.link
	rt.mu.Unlock()

	awaited := rt.awaitReply(request)
	link.Request(&protocol.PeerCall{Topic: string(request.topic), TimeoutMs: request.timeoutMs(),
		Publisher: request.publisher, SPKI: request.spki, PolicyVer: request.authVersion.Policy,
		RevocationVer: request.authVersion.Revocations, Record: request.record},
		func(m protocol.Message, err error) {
			rt.mu.Lock()
			rt.peerResponders.Done(entry)
			rt.mu.Unlock()

			awaited.timer.Stop()
			done := rt.takeDone(awaited)
			switch {
			case done == nil: // The request has timed out already.
			case errors.Is(err, peer.ErrNotSent): // The request never left this node, so it is safe to call it rejected.
				done(nil, localFail)
			default:
				done(requester.reply(m))
			}
		})

	return nil
}

// reply turns the node's answer into the reply to a request, or its error. m is nil if the link was lost.
func (r *peerRequester) reply(m protocol.Message) (*protocol.Reply, *apierror.Error) {
	switch m := m.(type) {
	case *protocol.Reply:
		return m, nil
	case *protocol.Error:
		// That node's responders have just left. Other nodes may still have some, so the client should try again.
		if m.Code == protocol.CodeNoResponders {
			return nil, apierror.New(protocol.CodeOverloaded,
				fmt.Sprintf("the last responder on node %s has just disconnected; try again", r.node.ID)).WithOutcome(m.Outcome)
		}
		return nil, apierror.New(m.Code, m.Text).WithOutcome(m.Outcome)
	}
	return nil, unanswered(protocol.CodeUnknownOutcome,
		"the connection to node %s was lost after it had received the request, which may have been handled there",
		r.node.ID)
}

// wakePeer connects to a node at once if there is no link.
func (rt *Router) wakePeer(id string) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if requester := rt.peers[id]; requester != nil && requester.link == nil {
		requester.connector.Wake()
	}
}
