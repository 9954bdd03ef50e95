package policy

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/principal"
)

// LocksOut returns an error if replacing old by p would leave the cluster without an administrator, would take the verb
// admin from the caller, or would refuse the caller's connection. The error wraps ErrLockout. old is nil if there was
// no policy, and caller is empty for an operator's tool.
func (p *Policy) LocksOut(old *Policy, caller string, c Connection) error {
	if !p.HasAdmin() {
		return fmt.Errorf("%w: no identity would have the permission 'admin'", ErrLockout)
	}

	wasAdmin := caller != "" && old != nil && old.For(caller).Has(Admin).Allow
	if d := p.For(caller).Has(Admin); wasAdmin && !d.Allow {
		return fmt.Errorf("%w: you (%s) would lose the permission 'admin' (%s)", ErrLockout, caller, d.Reason)
	}
	if err := p.For(caller).Requirements().Check(c); wasAdmin && err != nil {
		return fmt.Errorf("%w: your own connection would be refused (%w)", ErrLockout, err)
	}
	return nil
}

// NoAdminWarning is for a policy without Policy.HasAdmin.
const NoAdminWarning = "no identity has the permission 'admin', so nobody can change this policy or revoke a " +
	"certificate; add an admin before the first start, or afterwards follow docs/runbooks/no-admin.md"

// HasAdmin reports whether some identity has admin. It looks only at bindings that allow admin. For a binding with
// wildcards it tests a sample identity that no rule names: if that is denied, so is every identity that matches.
func (p *Policy) HasAdmin() bool {
	for id, bs := range p.literal {
		if slices.ContainsFunc(bs, allowsAdmin) && p.For(id).Has(Admin).Allow {
			return true
		}
	}
	for _, b := range p.wildcard {
		if allowsAdmin(b) && p.anyAdmin(&b.identity) {
			return true
		}
	}
	return false
}

// freshSegment stands for a segment that no document contains. It can be captured safely.
const freshSegment = "any-identity-that-no-rule-names"

// sampleTailMax is the most segments that a sample name has in place of '>'. A document that denies all of these
// lengths and allows only longer ones counts as locked out.
const sampleTailMax = 8

// anyAdmin reports whether a sample identity that matches the pattern has admin. For '>' it tries each length.
func (p *Policy) anyAdmin(id *identityPattern) bool {
	sample := make([]string, len(id.parts), len(id.parts)+sampleTailMax)
	for i, seg := range id.parts {
		if isVariable(seg) {
			seg = freshSegment
		}
		sample[i] = seg
	}

	if !id.tail {
		return p.isAdmin(id.scheme, sample)
	}

	for range sampleTailMax {
		sample = append(sample, freshSegment)
		if p.isAdmin(id.scheme, sample) {
			return true
		}
	}
	return false
}

func (p *Policy) isAdmin(scheme string, parts []string) bool {
	s, _ := p.resolve(principal.Join(scheme, parts))
	return s.Has(Admin).Allow
}

// allowsAdmin reports whether some rule of the binding allows admin.
func allowsAdmin(b *binding) bool {
	return slices.ContainsFunc(b.rules, func(r *rule) bool { return r.allow && r.verbs.has(Admin) })
}
