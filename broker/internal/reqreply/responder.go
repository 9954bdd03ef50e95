package reqreply

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// responderWindowMax is how many requests one responder can have at a time.
const responderWindowMax = 10_000

// responderQueueBytes is how much may wait to be sent to a responder. Beyond it, it gets no more requests.
const responderQueueBytes = 512 << 10

// responder answers requests over its connection.
type responder struct {
	c      *Client
	sub    uint64
	entry  Entry[*responder]
	listed bool // Guarded by Router.mu. It gets requests.
}

// Signal implements session.Stream. The router checks the rights of responders itself.
func (r *responder) Signal() {}

// Unsubscribe implements Stream. The client may still answer the requests that it has.
func (r *responder) Unsubscribe(*protocol.Unsubscribe) {
	r.c.router.deactivateResponder(r)
	r.c.caller.RemoveStream(r.sub, r)
}

// availability reports whether a responder may receive a request on a topic and can take it. Guarded by
// Router.mu, like everything it reads.
func (r *responder) availability(name topic.Name) Availability {
	switch {
	case r.c.left || r.c.caller.Context().Err() != nil: // or is about to leave
		return Denied
	case !r.c.router.node.Authority.Valid() || !r.c.caller.Subject().Decide(policy.Consume, name).Allow:
		return Denied
	case len(r.c.assigned) >= assignedMax || !r.c.caller.Output.Below(responderQueueBytes):
		return Busy
	}
	return Free
}

// Respond makes the client a responder for a topic pattern. Like a member of a consumer group, it takes requests
// away from others, so it needs the same right.
func (c *Client) Respond(id uint64, m *protocol.Respond) (protocol.Message, *apierror.Error) {
	p, err := topic.ParsePattern(m.Pattern)
	if err != nil {
		return nil, apierror.From(c.router.node.Logger, err)
	}
	if m.Window == 0 || m.Window > responderWindowMax {
		return nil, apierror.Invalid("the window is %d requests; it must be from 1 to %d", m.Window, responderWindowMax)
	}

	r := &responder{c: c, sub: m.Sub, entry: Entry[*responder]{Pattern: p, Window: int(m.Window)}}
	r.entry.Who = r
	if fail := c.caller.AddStream(r.sub, r); fail != nil {
		return nil, fail
	}
	if fail := c.router.activateResponder(r, id); fail != nil {
		c.caller.RemoveStream(r.sub, r)
		return nil, fail
	}
	return nil, nil
}

// activateResponder lets a responder receive requests. The client gets OK before the first request. The policy is
// checked again, because a policy change checks only responders that are active.
func (rt *Router) activateResponder(r *responder, id uint64) *apierror.Error {
	c := r.c
	rt.mu.Lock()
	d := c.caller.Subject().DecidePattern(policy.Consume, r.entry.Pattern)
	may := d.Allow && !c.left
	if may {
		r.listed = true
		if c.assigned == nil {
			c.assigned = map[uint64]assignedRequest{}
		}

		rt.clients[c] = struct{}{}
		rt.node.Metrics.Responders.Inc()
		if rt.responders.Add(&r.entry) {
			rt.announceLocked(r.entry.Pattern.String(), true)
		}
		c.caller.Output.Push(&protocol.OK{Applied: rt.node.Replica.View().Applied()}, id)
	}
	rt.mu.Unlock()

	switch {
	case may:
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
	if !r.listed {
		return
	}
	r.listed = false
	rt.node.Metrics.Responders.Dec()
	if rt.responders.Remove(&r.entry) {
		rt.announceLocked(r.entry.Pattern.String(), false)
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

	for _, b := range list {
		c := b.c
		c.caller.RemoveStream(b.sub, b.responder)
		fail := c.caller.Denied(policy.Consume, b.entry.Pattern.String(), b.decision)
		c.caller.Output.Push(&protocol.Event{Type: protocol.EventSubClosed, Sub: b.sub, Code: fail.Code(),
			Text:  fail.Text(),
			Retry: fail.Code().Retryable()}, 0)
	}

	for _, w := range rt.deniedRequests() {
		rt.failReply(w, responderDenied(w.topic))
	}
}

// deactivateDenied deactivates the responders that are no longer allowed.
func (rt *Router) deactivateDenied() (list []deniedResponder, changed bool) {
	rt.mu.Lock()
	defer rt.mu.Unlock()

	version := rt.node.Authority.Policy().Version()
	if rt.policy == version {
		return nil, false
	}

	rt.policy = version
	for _, entry := range rt.responders.Entries() {
		r := entry.Who
		if d := r.c.caller.Subject().DecidePattern(policy.Consume, r.entry.Pattern); !d.Allow {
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
		for _, h := range c.assigned {
			if !subject.Decide(policy.Consume, h.topic).Allow {
				list = append(list, h.awaitedReply)
			}
		}
	}

	return list
}
