package reqreply

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of requests between clients.
const (
	requestTimeoutMax     = 5 * time.Minute
	requestsPerConnection = 1_024  // unanswered requests of one connection
	requestsPerIdentity   = 16_384 // unanswered requests of one identity
)

// Client is a caller that sends requests to other clients, answers theirs, or both.
type Client struct {
	router *Router
	caller *session.Caller

	openRequests atomic.Int64               // the number of its own requests that are not answered yet
	assigned     map[uint64]assignedRequest // Guarded by Router.mu. The requests that it must answer, by number.
	lastCall     uint64                     // Guarded by Router.mu. The last number in assigned.
	left         bool                       // Guarded by Router.mu. The connection has ended.
}

// Client makes the client of a caller.
func (rt *Router) Client(c *session.Caller) *Client {
	return &Client{router: rt, caller: c}
}

// Request passes a request to a responder on this node or, if none here is free, on another node. It only waits for the
// publish quota.
func (c *Client) Request(id uint64, m *protocol.Request) error {
	if err := c.caller.PacePublish(len(m.Record)); err != nil {
		return err
	}
	if fail := c.request(id, m); fail != nil {
		fail = fail.WithOutcome(protocol.OutcomeRejected)
		c.router.node.Metrics.Calls.WithLabelValues(callResult(nil, fail)).Inc()
		c.caller.Answer(id, nil, fail)
	}
	return nil
}

// request checks a request, and gives it to a responder or to another node. If it returns nil, the requester gets its
// answer later, through reply. After an error no responder has the request.
func (c *Client) request(id uint64, m *protocol.Request) *apierror.Error {
	// CatchUp puts the policy that this node has applied in force, without asking the leader. The version is read before
	// the right is checked, so it is never newer than the policy that allowed the request.
	c.router.node.Authority.CatchUp()
	authVersion := c.router.node.Authority.Version()

	name, err := topic.ParseName(m.Topic)
	if err != nil {
		return apierror.From(c.router.node.Logger, err)
	}
	if fail := c.caller.Require(session.Publishing, name); fail != nil {
		return fail
	}

	timeout := time.Duration(m.TimeoutMs) * time.Millisecond
	if timeout == 0 || timeout > requestTimeoutMax {
		return apierror.Invalid("the timeout is %v; it must be from 1 ms to %v", timeout, requestTimeoutMax)
	}
	if fail := c.checkRecord(&m.Record); fail != nil {
		return fail
	}
	if fail := c.reserveRequest(); fail != nil {
		return fail
	}

	began := time.Now()
	request := &pendingRequest{topic: name, until: began.Add(timeout), publisher: string(c.caller.Peer.Principal),
		spki: c.caller.Peer.SPKI[:], authVersion: authVersion, record: m.Record}
	request.done = func(r *protocol.Reply, fail *apierror.Error) {
		c.releaseRequest()
		c.reply(id, name, r, fail)
		c.router.node.Metrics.CallSeconds.Observe(time.Since(began).Seconds())
	}

	// Responders on this node come first. Other nodes are tried only if none here is free.
	fail := c.router.assign(request)
	if fail != nil {
		fail = c.router.forwardRequest(request, fail)
	}
	if fail != nil {
		c.releaseRequest() // done will not be called.
	}
	return fail
}

// reserveRequest counts a request, or returns the limit that is reached.
func (c *Client) reserveRequest() *apierror.Error {
	if c.openRequests.Add(1) > requestsPerConnection {
		c.openRequests.Add(-1)
		return requestLimitError("requests", "connection", requestsPerConnection)
	}
	if c.caller.Account.OpenRequests.Add(1) > requestsPerIdentity {
		c.releaseRequest()
		return requestLimitError("requests_per_identity", "identity", requestsPerIdentity)
	}
	return nil
}

// requestLimitError returns the error for a limit of open requests. Its code is overloaded, because the limit is free
// again when answers arrive.
func requestLimitError(key, whose string, limit int) *apierror.Error {
	return apierror.New(protocol.CodeOverloaded,
		fmt.Sprintf("this %s has %d requests awaiting a response, which is the limit; try again when some have completed",
			whose, limit)).WithLimit(key)
}

func (c *Client) releaseRequest() {
	c.openRequests.Add(-1)
	c.caller.Account.OpenRequests.Add(-1)
}

// reply sends an answer to the requester, unless the requester has lost the right to publish or reads too slowly.
func (c *Client) reply(id uint64, name topic.Name, r *protocol.Reply, fail *apierror.Error) {
	if fail == nil {
		fail = c.mayReceiveReply(name)
	}
	c.router.node.Metrics.Calls.WithLabelValues(callResult(r, fail)).Inc()
	if fail != nil {
		c.caller.Answer(id, nil, fail)
		return
	}
	c.caller.Output.Push(r, id)
}

// mayReceiveReply returns the reason why an answer is not sent to the requester, or nil. The responder has handled the
// request by now, so none of these errors may say that it was rejected.
func (c *Client) mayReceiveReply(name topic.Name) *apierror.Error {
	if !c.router.node.Authority.Valid() {
		return unanswered(authz.ErrNoQuorum.Code(), "%s", authz.ErrNoQuorum.Text())
	}
	if fail := c.caller.Require(session.Publishing, name); fail != nil {
		return fail.WithOutcome(protocol.OutcomeUnknown)
	}
	if !c.caller.Output.Below(c.router.node.Limits.WindowBytes) || c.caller.Account.Unsent.Full() {
		return unanswered(protocol.CodeOverloaded,
			"the response was dropped, because this connection reads too slowly; read faster, or send fewer requests at a time")
	}
	return nil
}

// callResult returns the result of a request for the metric.
func callResult(r *protocol.Reply, fail *apierror.Error) string {
	switch {
	case fail != nil:
		return fail.Code().String()
	case r.Failed:
		return "failed"
	}
	return "answered"
}
