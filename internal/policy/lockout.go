package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/principal"
)

// LocksOut returns an error if replacing old (nil = there was none) by p would leave the cluster without an
// administrator, would take the verb admin from the caller ("" = an operator's tool), or would refuse the caller's
// connection. The error wraps ErrLockout.
func (p *Policy) LocksOut(old *Policy, caller string, c Connection) error {
	if !p.hasAdmin() {
		return fmt.Errorf("%w: no identity would have the right 'admin'", ErrLockout)
	}
	had := caller != "" && old != nil && old.For(caller).Has(Admin).Allow
	if d := p.For(caller).Has(Admin); had && !d.Allow {
		return fmt.Errorf("%w: you (%s) would lose the right 'admin' (%s)", ErrLockout, caller, d.Reason)
	}
	if err := p.For(caller).Requirements().Check(c); had && err != nil {
		return fmt.Errorf("%w: your own connection would be refused (%w)", ErrLockout, err)
	}
	return nil
}

// hasAdmin reports whether some identity has admin. Only bindings that allow it can give
// it. For a pattern it asks about an identity that no rule names: if that is denied, all
// that match are.
func (p *Policy) hasAdmin() bool {
	for id, bs := range p.literal {
		if slices.ContainsFunc(bs, allowsAdmin) && p.For(id).Has(Admin).Allow {
			return true
		}
	}
	for _, b := range p.wild {
		if allowsAdmin(b) && p.anyAdmin(&b.identity) {
			return true
		}
	}
	return false
}

// freshSegment stands for a segment that no document contains. It can be captured safely.
const freshSegment = "any-identity-that-no-rule-names"

// witnessTail is how many segments a witness has behind '>', at most. A document that
// denies all of these lengths and allows longer ones counts as locked out.
const witnessTail = 8

// anyAdmin asks about witnesses of an identity pattern, one per length.
func (p *Policy) anyAdmin(id *identityPattern) bool {
	witness := make([]string, len(id.parts), len(id.parts)+witnessTail)
	for i, seg := range id.parts {
		if seg == "*" || strings.HasPrefix(seg, "{") {
			seg = freshSegment
		}
		witness[i] = seg
	}

	if !id.tail {
		return p.isAdmin(id.scheme, witness)
	}

	for range witnessTail {
		witness = append(witness, freshSegment)
		if p.isAdmin(id.scheme, witness) {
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
