package admin

import (
	"context"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// PolicyDocument is a version of the policy.
//
// For its fields, see [protocol.Policy].
type PolicyDocument = protocol.Policy

// PolicyChange replaces the policy document.
type PolicyChange struct {
	Document []byte
	// Expect is the version the change was made for. If another one is in force by
	// now, nothing happens and the error is client.ErrConflict.
	Expect uint64
	// Force allows a change that takes the permission "admin" from the caller or from the last identity that has it.
	Force bool
}

// Decision is what the policy says and which rule says so.
//
// For its fields, see [protocol.Decision].
type Decision = protocol.Decision

// Requirement is one thing that the policy requires of every connection of an identity.
//
// For its fields, see [protocol.Requirement].
type Requirement = protocol.Requirement

// Policy reads and changes who may do what. Get it from Client.Policy.
type Policy struct {
	caller rpc.Caller
	local  bool
}

// Policy returns the part of the client that handles the policy.
func (c *Client) Policy() *Policy { return &Policy{caller: c.caller} }

// Local returns a Policy whose Get reads the state of the connected node; see client.Topics.Local.
func (p *Policy) Local() *Policy { return &Policy{p.caller, true} }

// Get returns the policy in force, with every change that was acknowledged before the call; see Local.
func (p *Policy) Get(ctx context.Context) (PolicyDocument, error) {
	m := &protocol.PolicyGet{After: p.caller.After(p.local)}
	return rpc.Value(rpc.Call[*protocol.Policy](ctx, p.caller, "get policy", "", rpc.Again, m))
}

// Apply replaces the policy. It needs the permission "admin", compiles the document and
// runs its tests first, and takes effect at once everywhere. Errors: client.ErrConflict,
// client.ErrPolicy, client.ErrLockout, client.ErrDenied.
func (p *Policy) Apply(ctx context.Context, change PolicyChange) (PolicyDocument, error) {
	m := &protocol.PolicyApply{Expect: change.Expect, Force: change.Force, Document: change.Document}
	return rpc.Value(rpc.Call[*protocol.Policy](ctx, p.caller, "apply policy", "", rpc.Once, m))
}

// Check fails as Apply would, and changes nothing.
func (p *Policy) Check(ctx context.Context, change PolicyChange) error {
	m := &protocol.PolicyCheck{Expect: change.Expect, Force: change.Force, Document: change.Document}
	_, err := rpc.Call[*protocol.OK](ctx, p.caller, "check policy", "", rpc.Again, m)
	return err
}

// Explain asks what the policy says about an action (a verb of the policy, such as
// "publish" or "admin") on a resource (a topic, group or pattern;
// "" for actions without one). An empty identity is the caller; asking about another
// one needs the permission "admin".
func (p *Policy) Explain(ctx context.Context, identity, action, resource string) (Decision, error) {
	m := &protocol.PolicyExplain{Identity: identity, Action: action, Resource: resource}
	return rpc.Value(rpc.Call[*protocol.Decision](ctx, p.caller, "explain "+action, resource, rpc.Again, m))
}
