package manage

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// GetPolicy returns the policy in force.
func GetPolicy(c *session.Caller, _ *protocol.PolicyGet) (protocol.Message, *apierror.Error) {
	d := c.Node.Replica.View().Policy()
	return &protocol.Policy{Version: d.Version, ChangedBy: d.By, Changed: codec.TimeOf(d.AtMs),
		Document: string(policy.Text(d.Document))}, nil
}

// ApplyPolicy replaces the policy. It compiles the document and runs its tests first, so an invalid one is never
// proposed.
func ApplyPolicy(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.PolicyApply) (protocol.Message, *apierror.Error) {
	if fail := checkPolicyChange(c, m); fail != nil {
		return nil, fail
	}

	r, index, fail := c.Do(auth, c.Node.Replica.PolicyCommand(&policystate.SetPolicy{Expect: m.Expect,
		Document: m.Document,
		By:       string(c.Peer.Principal)}))
	if fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("policy applied", "version", r.PolicyVersion, "by", c.Peer.Principal, "forced", m.Force)
	c.Node.Authority.Sync()
	return &protocol.Policy{Applied: index, Version: r.PolicyVersion, ChangedBy: string(c.Peer.Principal),
		Document: string(policy.Text(m.Document))}, nil
}

// checkPolicyChange fails if a document is invalid, does not suit the cluster, or would lock the caller out.
func checkPolicyChange(c *session.Caller, m *protocol.PolicyApply) *apierror.Error {
	next, err := CompilePolicy(m.Document, m.Expect+1)
	if err != nil {
		return apierror.Rejected(protocol.CodePolicyInvalid, err.Error())
	}

	current, fail := policyAt(c, m.Expect)
	if fail != nil {
		return fail
	}

	if err := CheckPolicyFits(c.Node.Replica, c.Node.Identity.TrustDomain(), next, current); err != nil {
		return apierror.Rejected(protocol.CodePolicyInvalid, err.Error())
	}

	if err := next.LocksOut(current, string(c.Peer.Principal), session.Connection(&c.Peer)); err != nil && !m.Force {
		return apierror.Rejected(protocol.CodeLockout, err.Error()+"; use force to apply it nevertheless")
	}

	return nil
}

// CheckPolicyFits fails if next does not suit the cluster. current is nil if the cluster has no policy.
func CheckPolicyFits(r *cluster.Replica, trustDomain string, next, current *policy.Policy) error {
	return cmp.Or(r.CheckPolicy(next, current), next.CheckTrustDomain(trustDomain))
}

// policyAt returns the policy that a change would replace. It fails if another version is in force, or if the policy
// does not let the caller change it. The state machine compares the version again when it applies the change. So a
// caller that has lost admin in a newer version, which this node has not seen yet, cannot get it back.
func policyAt(c *session.Caller, version uint64) (*policy.Policy, *apierror.Error) {
	if c.Node.Authority.Policy().Version() < version {
		c.Node.Authority.Sync()
	}

	p := c.Node.Authority.Policy()
	if p.Version() != version {
		return nil, apierror.Rejected(protocol.CodeConflict,
			fmt.Sprintf("the policy has version %d, but the change is for version %d; check what has changed, and "+
				"apply it again", p.Version(), version))
	}

	if d := p.For(string(c.Peer.Principal)).Has(policy.Admin); !d.Allow {
		return nil, c.Denied(policy.Admin, "", d)
	}
	return p, nil
}

// CompilePolicy compiles a new document and runs its tests.
func CompilePolicy(doc []byte, version uint64) (*policy.Policy, error) {
	p, err := policy.Compile(doc, version)
	if err != nil {
		return nil, err
	}

	failures := p.Test()
	if len(failures) == 0 {
		return p, nil
	}

	var lines []string
	for _, f := range failures {
		lines = append(lines, f.String())
	}

	return nil, fmt.Errorf("%d of the document's tests fail: %s", len(failures), strings.Join(lines, "; "))
}

// ExplainPolicy returns a decision of the policy and its reason. Only admins may ask about other identities.
func ExplainPolicy(c *session.Caller, m *protocol.PolicyExplain) (protocol.Message, *apierror.Error) {
	who := string(c.Peer.Principal)
	if m.Identity != "" && m.Identity != who {
		if fail := c.Has(policy.Admin); fail != nil {
			return nil, fail
		}
		who = m.Identity
	}

	verb, err := policy.ParseVerb(m.Action)
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}

	p := c.Node.Authority.Policy()
	subject := p.For(who)
	d, err := subject.Explain(verb, m.Resource)
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}

	answer := &protocol.Decision{Allow: d.Allow, Rule: d.Rule, Line: uint64(d.Line), Version: d.Version, Reason: d.Reason,
		Require: subject.Requirements().List()}
	if d.Allow {
		answer.Quotas = p.Quotas(who, verb, m.Resource,
			func(q *policy.StorageQuota) uint64 { return c.Node.Storage.Used(p, q, 0) })
	}
	return answer, nil
}
