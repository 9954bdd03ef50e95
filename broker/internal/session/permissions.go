package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Has checks the right to a verb without a resource.
func (c *Caller) Has(v policy.Verb) *request.Error {
	if d := c.Subject().Has(v); !d.Allow {
		return c.Denied(v, "", d)
	}
	return nil
}

// Allowed checks the right to a verb on a name.
func (c *Caller) Allowed(v policy.Verb, name topic.Name) *request.Error {
	if d := c.Subject().Decide(v, name); !d.Allow {
		return c.Denied(v, string(name), d)
	}
	return nil
}

// Denied makes the answer to a request without the right, and logs it. It is the same whether or not
// the name exists. Rule, line and version are fields of the answer.
func (c *Caller) Denied(v policy.Verb, resource string, d policy.Decision) *request.Error {
	c.Node.Metrics.Denied.WithLabelValues(v.String()).Inc()
	c.Audit("denied", "verb", v.String(), "resource", resource, "decision", "deny",
		"rule", d.Rule, "line", d.Line, "policy", d.Version, "reason", d.Reason)
	c.Node.noteRefusal(&c.Peer, v.String()+" "+resource+" was denied: "+d.Reason)
	who := string(c.Peer.Principal)
	if skipped, ok := c.Node.LogLimiter.Allow(who, v.String()+" "+resource); ok {
		c.Node.Logger.Warn("denied", "identity", who, "verb", v.String(), "resource", Printable(resource), "rule", d.Rule,
			"line", d.Line, "policy", d.Version, "reason", d.Reason, "suppressed", skipped)
	}
	return request.Rejected(protocol.CodeDenied, d.Reason+"; ask an admin for the right").WithDecision(d)
}

// MayUse is nil if the caller has any right that lets it see a topic.
func (c *Caller) MayUse(name topic.Name) *request.Error {
	subject := c.Subject()
	if MayUse(subject, name) {
		return nil
	}
	return c.Denied(policy.Subscribe, string(name), subject.Decide(policy.Subscribe, name))
}

// MayUse is Caller.MayUse without an answer and without a line in the audit log.
func MayUse(subject *policy.Subject, name topic.Name) bool {
	return subject.Decide(policy.Subscribe, name).Allow || subject.Decide(policy.Publish, name).Allow ||
		subject.Decide(policy.Manage, name).Allow || subject.Decide(policy.Consume, name).Allow ||
		subject.Decide(policy.Describe, name).Allow
}

// Monitors decides who may read metrics and health. It needs no Caller, because a node answers these requests even
// while it serves no sessions.
type Monitors struct{ policy func() *policy.Policy }

// NewMonitors decides by the policy that current returns, which is nil while the policy is unknown.
func NewMonitors(current func() *policy.Policy) Monitors { return Monitors{current} }

// Known reports whether Denied can be asked.
func (m Monitors) Known() bool { return m.policy() != nil }

// Denied says why a client may not read metrics and health, or returns "".
func (m Monitors) Denied(peer *identity.Peer) string {
	p := m.policy()
	if _, fail := ValidUntil(p, peer); fail != nil {
		return fail.Text()
	}
	if subject := p.For(string(peer.Principal)); subject.Has(policy.Observe).Allow || subject.Has(policy.Admin).Allow {
		return ""
	}
	return "the policy grants neither observe nor admin; ask an admin for one of them"
}

// GroupName parses the name of a group and checks the right to a verb on it.
func (c *Caller) GroupName(v policy.Verb, text string) (topic.Name, *request.Error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return "", request.From(c.Node.Logger, err)
	}
	if v == policy.Consume {
		return name, c.MayConsume(name)
	}
	return name, c.Allowed(v, name)
}

// MayConsume checks the right to consume a group. The rights on its topics are checked at delivery.
func (c *Caller) MayConsume(name topic.Name) *request.Error {
	if d := c.Subject().DecideGroup(name); !d.Allow {
		return c.Denied(policy.Consume, "group:"+string(name), d)
	}
	return nil
}
