package reqreply

import (
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Router passes requests between clients. Only the responder has a request: nothing is stored, and no request
// is given to two responders.
type Router struct {
	node *session.Node
	seen seenIdentities

	mu         sync.Mutex
	clients    map[*Client]struct{} // Guarded by mu. Clients that have had a responder.
	responders Table[*responder]    // Guarded by mu. Of this node.
	policy     uint64               // Guarded by mu. Version of their last check.
	// Guarded by mu. Other nodes, by the patterns that have responders there.
	peerResponders Table[*peerRequester]
	peers          map[string]*peerRequester // Guarded by mu. Other nodes, by id.
	// Guarded by mu. Nodes that are told which patterns have responders here.
	peerLinks map[*peerResponder]struct{}
}

// NewRouter makes the router of a node.
func NewRouter(n *session.Node) *Router {
	rt := &Router{node: n, clients: map[*Client]struct{}{}, peers: map[string]*peerRequester{},
		peerLinks: map[*peerResponder]struct{}{}}
	rt.seen.hashes = map[uint64]struct{}{}
	return rt
}

// pendingRequest is a request on its way to a responder.
type pendingRequest struct {
	topic       topic.Name
	until       time.Time
	publisher   string
	spki        []byte
	authVersion cluster.AuthVersion // version that authorised the request
	record      []byte              // must not be retained
	// done gets the answer, once, or why there is none. It must not block.
	done func(*protocol.Reply, *apierror.Error)
}

// timeoutMs is the rest of the timeout, rounded up, so that the responder's timeout ends last.
func (r *pendingRequest) timeoutMs() uint32 {
	return uint32((max(time.Until(r.until), 0) + time.Millisecond - 1) / time.Millisecond)
}

// awaitedReply is a request that was given to a responder and has no reply.
type awaitedReply struct {
	topic topic.Name
	until time.Time
	timer *time.Timer
	done  func(*protocol.Reply, *apierror.Error) // Guarded by Router.mu. nil = the requester no longer waits.
}

// assignedRequest is a request that a responder has. It counts for the responder's window even after the requester's
// timeout.
type assignedRequest struct {
	*awaitedReply
	entry *Entry[*responder]
}

// assignedMax is how many requests the responders of one connection can have together.
const assignedMax = 10_000

// unanswered is the error for a request that a responder received and whose outcome is unknown.
func unanswered(code protocol.Code, format string, args ...any) *apierror.Error {
	return apierror.Unknown(code, fmt.Sprintf(format, args...))
}

// noResponderError is the error for a request that no responder received.
func noResponderError(name topic.Name, busy bool) *apierror.Error {
	if busy {
		return apierror.Rejected(protocol.CodeOverloaded,
			fmt.Sprintf("all responders for %s are busy; try again, or start more of them",
				name))
	}
	return apierror.Rejected(protocol.CodeNoResponders,
		fmt.Sprintf("there is no responder for %s; to start one, run: waxwing reply %s", name, name))
}

// assign gives a request to a responder on this node. If it returns an error, no responder has the request.
func (rt *Router) assign(q *pendingRequest) *apierror.Error {
	rt.mu.Lock()
	defer rt.mu.Unlock()

	entry, busy := rt.responders.Pick(q.topic,
		func(r *responder) Availability { return r.availability(q.topic) })
	if entry == nil {
		return noResponderError(q.topic, busy)
	}

	r, c := entry.Who, entry.Who.c
	c.lastCall++
	c.assigned[c.lastCall] = assignedRequest{rt.awaitReply(q), entry}
	c.caller.Output.Push(&protocol.Call{Sub: r.sub, Call: c.lastCall, Topic: string(q.topic), TimeoutMs: q.timeoutMs(),
		Publisher: q.publisher, SPKI: q.spki, PolicyVer: q.authVersion.Policy, Record: q.record}, 0)
	return nil
}

// awaitReply starts the timeout of a request.
func (rt *Router) awaitReply(q *pendingRequest) *awaitedReply {
	w := &awaitedReply{topic: q.topic, until: q.until, done: q.done}
	w.timer = time.AfterFunc(time.Until(q.until), func() {
		rt.failReply(w, replyTimeout())
	})
	return w
}

func replyTimeout() *apierror.Error {
	return unanswered(protocol.CodeTimeout,
		"the responder did not answer in time; it may have handled the request, or may still do so")
}

// failReply tells the requester that no reply will come.
func (rt *Router) failReply(w *awaitedReply, fail *apierror.Error) {
	if done := rt.takeDone(w); done != nil {
		done(nil, fail)
	}
}

// takeDone returns the callback to the first caller, and nil to later ones.
func (rt *Router) takeDone(w *awaitedReply) func(*protocol.Reply, *apierror.Error) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	done := w.done
	w.done = nil
	return done
}

// Answer takes a reply from the connection that has the request. Call numbers are valid only on their connection.
func (c *Client) Answer(id uint64, m *protocol.Answer) error {
	c.caller.Answer(id, &protocol.OK{}, c.acceptAnswer(m))
	return nil
}

func (c *Client) acceptAnswer(m *protocol.Answer) *apierror.Error {
	if fail := c.checkAnswer(m); fail != nil { // the client may answer the request again
		return fail
	}

	rt := c.router
	rt.mu.Lock()
	h, ok := c.assigned[m.Call]
	if !ok {
		rt.mu.Unlock()
		return apierror.Rejected(protocol.CodeNotFound,
			fmt.Sprintf("this connection has no open request %d: it was answered already, or never sent to "+
				"this connection", m.Call))
	}

	delete(c.assigned, m.Call)
	rt.responders.Done(h.entry)
	rt.mu.Unlock()

	h.timer.Stop()
	if !time.Now().Before(h.until) {
		c.router.failReply(h.awaitedReply, replyTimeout()) // the timer may be late, too
	}

	done := c.router.takeDone(h.awaitedReply)
	if done == nil {
		return apierror.Rejected(protocol.CodeTimeout, "the answer is too late: the requester is no longer waiting")
	}

	c.router.node.Authority.CatchUp()
	d := c.caller.Subject().Decide(policy.Consume, h.topic)
	if !d.Allow {
		done(nil, responderDenied(h.topic))
		return c.caller.Denied(policy.Consume, string(h.topic), d)
	}

	done(&protocol.Reply{Responder: string(c.caller.Peer.Principal), SPKI: c.caller.Peer.SPKI[:], PolicyVer: d.Version,
		Failed: m.Failed, Text: m.Text, Record: m.Record}, nil)
	return nil
}

func (c *Client) checkAnswer(m *protocol.Answer) *apierror.Error {
	if !m.Failed {
		return c.checkRecord(&m.Record)
	}
	if len(m.Record) > 0 {
		return apierror.Invalid("an answer must have either a record or an error, not both")
	}
	return nil
}

// checkRecord checks the record of a request or a reply against the limits of all records. It may rewrite it.
func (c *Client) checkRecord(record *[]byte) *apierror.Error {
	if batch.IsCompressed(*record) {
		return apierror.Invalid("the record of a request or answer cannot be compressed")
	}

	plain, info, err := batch.ScanLenient(*record, c.router.node.Limits.Batch())
	*record = plain
	switch {
	case err != nil:
		return apierror.From(c.router.node.Logger, err)
	case info.Count != 1:
		return apierror.Invalid("a request or answer must have exactly one record, not %d", info.Count)
	case info.Flags&batch.HasTTL != 0:
		return apierror.Invalid("a request or answer cannot have a time to live, because it is not stored; set the timeout " +
			"of the request instead")
	}

	return nil
}

func responderDenied(name topic.Name) *apierror.Error {
	return unanswered(protocol.CodeUnknownOutcome,
		"the responder lost its right to answer requests on %s while it had this one; it may have handled it",
		name)
}

// Leave removes the responders of a connection that has ended. The requests that they have fail with an unknown
// outcome.
func (c *Client) Leave() {
	rt := c.router
	rt.mu.Lock()
	c.left = true // from now on nothing gets an entry
	delete(rt.clients, c)
	inFlight := c.assigned
	c.assigned = nil
	rt.mu.Unlock()

	for _, st := range c.caller.Streams() {
		if r, ok := st.(*responder); ok {
			r.Unsubscribe(nil)
		}
	}

	for _, h := range inFlight {
		h.timer.Stop()
		rt.failReply(h.awaitedReply, unanswered(protocol.CodeUnknownOutcome,
			"the responder disconnected before it answered; it may have handled the request"))
	}
}
