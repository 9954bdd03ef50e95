package session

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Authorize checks the right that the table of requests lists for m, on every name in m. It returns the decision for
// the audit log.
func (c *Caller) Authorize(r Right, m protocol.Message) (d policy.Decision, fail *apierror.Error) {
	if r.Verb == 0 {
		return policy.Decision{Version: c.Node.Authority.Policy().Version()}, nil
	}
	if create, ok := m.(*protocol.TopicCreate); ok && create.Auto {
		r = autoCreating
	}

	for _, text := range namesOf(m) {
		if d, fail = c.check(r, text); fail != nil {
			break
		}
	}
	return d, fail
}

// check checks a right on a name or pattern as the client has sent it.
func (c *Caller) check(r Right, text string) (policy.Decision, *apierror.Error) {
	d, err := r.decideText(c.Subject(), text)
	switch {
	case err != nil:
		return d, apierror.From(c.Node.Logger, err)
	case !d.Allow:
		return d, c.Denied(r.Verb, r.resource(text), d)
	}
	return d, nil
}

// Require checks a right on a name. Handlers use it for rights beyond the one in the table of requests, and to check
// that one again later.
func (c *Caller) Require(r Right, name topic.Name) *apierror.Error {
	if d := r.Decide(c.Subject(), name); !d.Allow {
		return c.Denied(r.Verb, r.resource(string(name)), d)
	}
	return nil
}

// Has is Require for a verb without a resource.
func (c *Caller) Has(v policy.Verb) *apierror.Error { return c.Require(Right{Verb: v}, "") }

// Denied counts, audits and logs a denial, and returns the error for the client. The error is the same whether or not
// the resource exists. It carries the rule, the line and the version of the policy as fields.
func (c *Caller) Denied(v policy.Verb, resource string, d policy.Decision) *apierror.Error {
	c.Node.Metrics.Denied.WithLabelValues(v.String()).Inc()
	c.Audit("denied", "verb", v.String(), "resource", resource, "decision", "deny",
		"rule", d.Rule, "line", d.Line, "policy", d.Version, "reason", d.Reason)
	c.chargeFailure()

	why := d.Reason
	if d.Rule != "" {
		why += fmt.Sprintf(" (%s, line %d)", d.Rule, d.Line)
	}
	c.Node.noteRefusal(&c.Peer, v.String()+" "+resource+" was denied: "+why)

	who := string(c.Peer.Principal)
	if skipped, ok := c.Node.LogLimiter.Allow(who, v.String()+" "+resource); ok {
		c.Node.Logger.Warn("denied", "identity", who, "verb", v.String(), "resource", Printable(resource), "rule", d.Rule,
			"line", d.Line, "policy", d.Version, "reason", d.Reason, "suppressed", skipped,
			"do", "if the client should have this permission, grant it in the policy")
	}
	return apierror.Rejected(protocol.CodeDenied, d.Reason+"; "+howToGet(v, resource)).WithDecision(d)
}

// howToGet advises a caller that lacks a verb. Even the admin of an upgraded cluster lacks import, so that advice is
// exact.
func howToGet(v policy.Verb, resource string) string {
	if v != policy.Import {
		return "ask an admin for the permission " + v.String()
	}

	return fmt.Sprintf("an admin must allow you {verbs: [import, manage, publish], topics: [%q]}, with: "+
		"waxwing policy apply", resource)
}

// MayUse reports whether a subject has any right that lets it see a topic.
func MayUse(subject *policy.Subject, name topic.Name) bool {
	return Describing.Decide(subject, name).Allow
}

// Monitors decides who may read metrics and health. It needs no Caller, because a node answers these requests even
// while it serves no sessions. The function returns the policy for a client, or why there is none.
type Monitors func(client *identity.Peer) (*policy.Policy, *apierror.Error)

// Decide decides whether a peer may read metrics or health. A client needs the right observe. A node's certificate is
// allowed only if it belongs to the node self, so an empty self allows no node. Decide fails while this node knows no
// policy.
func (m Monitors) Decide(peer *identity.Peer, self string) (policy.Decision, *apierror.Error) {
	if peer.Role == identity.RoleBroker {
		return policy.Decision{Allow: self != "" && peer.Node == self,
			Reason: "a node's own certificate may ask for /livez and /readyz only"}, nil
	}

	p, fail := m(peer)
	switch {
	case fail != nil && fail.Code() == protocol.CodeNoQuorum:
		return policy.Decision{}, fail
	case fail != nil:
		return policy.Decision{Reason: fail.Text()}, nil
	}

	if _, fail := ValidUntil(p, peer); fail != nil {
		return policy.Decision{Version: p.Version(), Reason: fail.Text()}, nil
	}
	return p.For(string(peer.Principal)).Has(policy.Observe), nil
}
