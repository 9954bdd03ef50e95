package reqreply

import (
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Router passes requests between clients. It keeps no copy of a request, and never gives one to two responders.
type Router struct {
	node *session.Node

	mu            sync.Mutex
	clients       map[*Client]struct{}       // Guarded by mu. Clients that have had a responder.
	responders    Table[*responder]          // Guarded by mu. The responders on this node.
	identities    map[protocol.Responder]int // Guarded by mu. Their number, by pattern and identity.
	policyVersion uint64                     // Guarded by mu. The policy against which they were last checked.

	// Guarded by mu. Other nodes, by the patterns that have responders there.
	peerResponders Table[*peerPattern]
	peers          map[string]*peerRequester // Guarded by mu. Other nodes, by id.

	// Guarded by mu. Nodes that are told which patterns have responders here.
	peerLinks map[*peerResponder]struct{}
}

// NewRouter makes the router of a node.
func NewRouter(n *session.Node) *Router {
	return &Router{node: n, clients: map[*Client]struct{}{}, peers: map[string]*peerRequester{},
		peerLinks: map[*peerResponder]struct{}{}, identities: map[protocol.Responder]int{}}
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
	done  func(*protocol.Reply, *apierror.Error) // Guarded by Router.mu. It is nil once the requester no longer waits.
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
			fmt.Sprintf("all responders for %s are busy; try again, or start more of them", name))
	}
	return apierror.Rejected(protocol.CodeNoResponders,
		fmt.Sprintf("there is no responder for %s; to start one, run: waxwing reply %s", name, name))
}

// assign gives a request to a responder on this node. If it returns an error, no responder has the request.
func (rt *Router) assign(request *pendingRequest) *apierror.Error {
	rt.mu.Lock()
	defer rt.mu.Unlock()

	entry, busy := rt.responders.Pick(request.topic,
		func(r *responder) Availability { return r.availability(request.topic) })
	if entry == nil {
		return noResponderError(request.topic, busy)
	}

	r, c := entry.Responder, entry.Responder.client
	c.lastCall++
	c.assigned[c.lastCall] = assignedRequest{rt.awaitReply(request), entry}
	c.caller.Output.Push(&protocol.Call{Sub: r.sub, Call: c.lastCall, Topic: string(request.topic),
		TimeoutMs: request.timeoutMs(), Publisher: request.publisher, SPKI: request.spki,
		PolicyVer: request.authVersion.Policy, Record: request.record}, 0)
	return nil
}

// awaitReply starts the timeout of a request.
func (rt *Router) awaitReply(request *pendingRequest) *awaitedReply {
	awaited := &awaitedReply{topic: request.topic, until: request.until, done: request.done}
	awaited.timer = time.AfterFunc(time.Until(request.until), func() {
		rt.failReply(awaited, replyTimeout())
	})
	return awaited
}

func replyTimeout() *apierror.Error {
	return unanswered(protocol.CodeTimeout,
		"the responder did not respond in time; it may have handled the request, or may still do so")
}

// failReply tells the requester that no reply will come.
func (rt *Router) failReply(awaited *awaitedReply, fail *apierror.Error) {
	if done := rt.takeDone(awaited); done != nil {
		done(nil, fail)
	}
}

// takeDone returns the callback to the first caller, and nil to later ones. The answer, the timeout and a disconnect
// can race, and the requester must get exactly one result.
func (rt *Router) takeDone(awaited *awaitedReply) func(*protocol.Reply, *apierror.Error) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	done := awaited.done
	awaited.done = nil
	return done
}

// Answer takes a reply from the connection that has the request. Call numbers are valid only on their connection.
func (c *Client) Answer(id uint64, m *protocol.Answer) error {
	c.caller.Answer(id, &protocol.OK{}, c.acceptAnswer(m))
	return nil
}

// acceptAnswer passes a responder's answer on to the requester. If the answer is late or the responder has lost its
// right, the requester gets an error instead. The returned error is for the responder.
func (c *Client) acceptAnswer(m *protocol.Answer) *apierror.Error {
	// An invalid answer leaves the request open, so that the responder can answer again.
	if fail := c.checkAnswer(m); fail != nil {
		return fail
	}

	rt := c.router
	rt.mu.Lock()
	assigned, ok := c.assigned[m.Call]
	if !ok {
		rt.mu.Unlock()
		return apierror.Rejected(protocol.CodeNotFound,
			fmt.Sprintf("this connection has no open request %d: it already has a response, or was never sent "+
				"to this connection", m.Call))
	}

	delete(c.assigned, m.Call)
	rt.responders.Done(assigned.entry)
	rt.mu.Unlock()

	assigned.timer.Stop()

	// The deadline decides, even if the timer has not fired yet. failReply uses up the callback, so takeDone then returns
	// nil.
	if !time.Now().Before(assigned.until) {
		c.router.failReply(assigned.awaitedReply, replyTimeout())
	}

	done := c.router.takeDone(assigned.awaitedReply)
	if done == nil {
		return apierror.Rejected(protocol.CodeTimeout, "the response is too late: the requester is no longer waiting")
	}

	// The responder may have lost its right while it worked on the request. CatchUp puts the policy that this node has
	// applied in force, without asking the leader.
	c.router.node.Authority.CatchUp()
	d := c.caller.Subject().Decide(policy.Consume, assigned.topic)
	if !d.Allow {
		done(nil, responderDenied(assigned.topic))
		return c.caller.Denied(policy.Consume, string(assigned.topic), d)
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
		return apierror.Invalid("a response must have either a record or an error, not both")
	}
	return nil
}

// checkRecord checks the record of a request or a reply against the limits for all records. It may replace *record with
// its canonical encoding.
func (c *Client) checkRecord(record *[]byte) *apierror.Error {
	if batch.IsCompressed(*record) {
		return apierror.Invalid("the record of a request or response cannot be compressed")
	}

	plain, info, err := batch.ScanLenient(*record, c.router.node.Limits.Batch())
	*record = plain
	switch {
	case err != nil:
		return apierror.From(c.router.node.Logger, err)
	case info.Count != 1:
		return apierror.Invalid("a request or response must have exactly one record, not %d", info.Count)
	case info.Flags&batch.HasTTL != 0:
		return apierror.Invalid(
			"a request or response cannot have a time to live, because it is not stored; set the timeout of the request instead")
	}

	return nil
}

func responderDenied(name topic.Name) *apierror.Error {
	return unanswered(protocol.CodeUnknownOutcome,
		"the responder lost its permission to respond to requests on %s while it held this request; it may have handled it",
		name)
}

// Leave removes the responders of a connection that has ended. The requests that they have fail with an unknown
// outcome.
func (c *Client) Leave() {
	rt := c.router
	rt.mu.Lock()
	c.left = true // From now on the client gets no requests, and activates no responders.
	delete(rt.clients, c)
	inFlight := c.assigned
	c.assigned = nil
	rt.mu.Unlock()

	for _, st := range c.caller.Streams() {
		if r, ok := st.(*responder); ok {
			r.Unsubscribe(nil)
		}
	}

	for _, assigned := range inFlight {
		assigned.timer.Stop()
		rt.failReply(assigned.awaitedReply, unanswered(protocol.CodeUnknownOutcome,
			"the responder disconnected before it responded; it may have handled the request"))
	}
}
