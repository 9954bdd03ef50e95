package reqreply

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// responderWindowMax is how many requests one responder can have at a time.
const responderWindowMax = 10_000

// responderQueueBytes is how much may wait to be sent to a responder. Beyond it, it gets no more requests.
const responderQueueBytes = 512 << 10

// responder answers requests over its connection.
type responder struct {
	client *Client
	sub    uint64
	entry  Entry[*responder]
	active bool // Guarded by Router.mu. Whether it is in the table, and so gets requests.
}

// Signal implements session.Stream. The router checks the rights of responders itself.
func (r *responder) Signal() {}

// Unsubscribe implements Stream. The client may still answer the requests that it has.
func (r *responder) Unsubscribe(*protocol.Unsubscribe) {
	r.client.router.deactivateResponder(r)
	r.client.caller.RemoveStream(r.sub, r)
}

// announced returns what other nodes learn of the responder.
func (r *responder) announced() protocol.Responder {
	return protocol.Responder{Pattern: r.entry.Pattern.String(), Identity: string(r.client.caller.Peer.Principal)}
}

// availability reports whether a responder may receive a request on a topic and can take it now. The caller holds
// Router.mu.
func (r *responder) availability(name topic.Name) Availability {
	switch {
	case r.client.left || r.client.caller.Context().Err() != nil: // The connection has ended, or is about to.
		return Denied
	case !r.client.router.node.Authority.Valid() || !r.client.caller.Subject().Decide(policy.Consume, name).Allow:
		return Denied
	case len(r.client.assigned) >= assignedMax || !r.client.caller.Output.Below(responderQueueBytes):
		return Busy
	}
	return Free
}

// Respond makes the client a responder for a topic pattern. Like a member of a consumer group, it takes requests
// away from others, so it needs the same right.
func (c *Client) Respond(id uint64, m *protocol.Respond) (protocol.Message, *apierror.Error) {
	p, err := topic.ParsePattern(m.Pattern)
	if err == nil {
		err = topic.CheckDepth(m.Pattern)
	}
	if err != nil {
		return nil, apierror.From(c.router.node.Logger, err)
	}
	if m.Window == 0 || m.Window > responderWindowMax {
		return nil, apierror.Invalid("the window is %d requests; it must be from 1 to %d", m.Window, responderWindowMax)
	}

	r := &responder{client: c, sub: m.Sub, entry: Entry[*responder]{Pattern: p, Window: int(m.Window)}}
	r.entry.Responder = r
	if fail := c.caller.AddStream(r.sub, r); fail != nil {
		return nil, fail
	}
	if fail := c.router.activateResponder(r, id); fail != nil {
		c.caller.RemoveStream(r.sub, r)
		return nil, fail
	}
	return nil, nil // activateResponder has sent the answer.
}

// activateResponder lets a responder receive requests, if the policy allows it. The policy is checked under the lock,
// because Recheck sees only active responders and would otherwise miss this one.
func (rt *Router) activateResponder(r *responder, id uint64) *apierror.Error {
	c := r.client
	rt.mu.Lock()
	d := c.caller.Subject().DecidePattern(policy.Consume, r.entry.Pattern)
	activated := d.Allow && !c.left
	if activated {
		r.active = true
		if c.assigned == nil {
			c.assigned = map[uint64]assignedRequest{}
		}

		rt.clients[c] = struct{}{}
		rt.node.Metrics.Responders.Inc()

		// The identity goes first and leaves last, because a pattern without identities gets every request.
		announced := r.announced()
		rt.identities[announced]++
		if rt.identities[announced] == 1 {
			rt.announceLocked(announced, true)
		}
		if rt.responders.Add(&r.entry) {
			rt.announceLocked(protocol.Responder{Pattern: announced.Pattern}, true)
		}

		// OK is queued under the lock, so that it reaches the client before the first request.
		c.caller.Output.Push(&protocol.OK{Applied: rt.node.Replica.View().Applied()}, id)
	}
	rt.mu.Unlock()

	switch {
	case activated:
		return nil
	case d.Allow:
		return apierror.ErrShutdown
	}
	return c.caller.Denied(policy.Consume, r.entry.Pattern.String(), d)
}

// deactivateResponder gives the responder no more requests. It may still answer those that it has.
func (rt *Router) deactivateResponder(r *responder) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.deactivateResponderLocked(r)
}

func (rt *Router) deactivateResponderLocked(r *responder) {
	if !r.active {
		return
	}
	r.active = false
	rt.node.Metrics.Responders.Dec()

	announced := r.announced()
	if rt.responders.Remove(&r.entry) {
		rt.announceLocked(protocol.Responder{Pattern: announced.Pattern}, false)
	}
	rt.identities[announced]--
	if rt.identities[announced] == 0 {
		delete(rt.identities, announced)
		rt.announceLocked(announced, false)
	}
}

// deniedResponder is a responder that has lost its right.
type deniedResponder struct {
	*responder
	decision policy.Decision
}

// Recheck checks all responders and their open requests after a policy change.
func (rt *Router) Recheck() {
	list, changed := rt.deactivateDenied()
	if !changed {
		return
	}

	for _, denied := range list {
		c := denied.client
		c.caller.RemoveStream(denied.sub, denied.responder)
		fail := c.caller.Denied(policy.Consume, denied.entry.Pattern.String(), denied.decision)
		c.caller.Output.Push(&protocol.Event{Type: protocol.EventSubClosed, Sub: denied.sub, Code: fail.Code(),
			Text:  fail.Text(),
			Retry: fail.Code().Retryable()}, 0)
	}

	for _, awaited := range rt.deniedRequests() {
		rt.failReply(awaited, responderDenied(awaited.topic))
	}
}

// deactivateDenied deactivates and returns the responders that are no longer allowed. changed is false if the policy is
// the same as at the last call.
func (rt *Router) deactivateDenied() (list []deniedResponder, changed bool) {
	rt.mu.Lock()
	defer rt.mu.Unlock()

	version := rt.node.Authority.Policy().Version()
	if rt.policyVersion == version {
		return nil, false
	}

	rt.policyVersion = version
	for _, entry := range rt.responders.Entries() {
		r := entry.Responder
		if d := r.client.caller.Subject().DecidePattern(policy.Consume, r.entry.Pattern); !d.Allow {
			rt.deactivateResponderLocked(r)
			list = append(list, deniedResponder{r, d})
		}
	}
	return list, true
}

// deniedRequests lists the requests that responders have and may no longer answer.
func (rt *Router) deniedRequests() (list []*awaitedReply) {
	rt.mu.Lock()
	defer rt.mu.Unlock()

	for c := range rt.clients {
		if len(c.assigned) == 0 {
			continue
		}
		subject := c.caller.Subject()
		for _, assigned := range c.assigned {
			if !subject.Decide(policy.Consume, assigned.topic).Allow {
				list = append(list, assigned.awaitedReply)
			}
		}
	}

	return list
}
