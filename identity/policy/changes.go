package policy

import (
	"maps"
	"reflect"
	"slices"
)

// Changes describes what replacing old by next does, with one line for each right of each identity pattern. A line
// begins with "+" if it can allow more, and with "-" if it can allow less. Lines with "~" name other sections that
// differ. Roles are resolved, so renaming one or moving a rule is no change.
//
// It compares patterns as text. So it misses no change, but lists one even if another rule makes up for it.
func Changes(old, next *Policy) []string {
	lines := changedTerms("every client", requireTerms(old.nobody.require), requireTerms(next.nobody.require))

	before := old.bindingsByIdentity()
	after := next.bindingsByIdentity()
	all := maps.Clone(before)
	maps.Copy(all, after)
	for identity := range all {
		lines = append(lines, changedTerms(identity, termsOf(before[identity]), termsOf(after[identity]))...)
	}

	lines = append(lines, changedOIDC(old.oidc, next.oidc)...)

	if !reflect.DeepEqual(old.auto, next.auto) {
		lines = append(lines, "~ auto_create changes")
	}
	if !reflect.DeepEqual(old.quotas.withoutLines(), next.quotas.withoutLines()) {
		lines = append(lines, "~ quotas change")
	}

	slices.Sort(lines)
	return lines
}

// changedOIDC describes which tokens get or lose an identity.
func changedOIDC(old, next []*oidcRule) (lines []string) {
	termsFor := func(rules []*oidcRule, identity string) map[term]bool {
		terms := map[term]bool{}
		for _, r := range rules {
			if r.identity.text == identity {
				r.addTerms(terms)
			}
		}
		return terms
	}

	seen := map[string]bool{}
	for _, r := range slices.Concat(old, next) {
		if identity := r.identity.text; !seen[identity] {
			seen[identity] = true
			lines = append(lines, changedTerms(identity, termsFor(old, identity), termsFor(next, identity))...)
		}
	}

	// The first rule that fits decides, so the same rules in another order can give a token another identity.
	sameIdentity := func(a, b *oidcRule) bool { return a.identity.text == b.identity.text && a.lifetime == b.lifetime }
	if len(lines) == 0 && !slices.EqualFunc(old, next, sameIdentity) {
		lines = append(lines, "~ the order of the oidc rules changes")
	}
	return lines
}

// term is one thing that a policy says about an identity.
type term struct {
	text   string // such as "allowed: publish orders"
	allows bool   // otherwise it restricts
}

func changedTerms(identity string, before, after map[term]bool) (lines []string) {
	sign := map[bool]string{true: "+ ", false: "- "}
	for t := range after {
		if !before[t] {
			lines = append(lines, sign[t.allows]+identity+" is now "+t.text)
		}
	}

	for t := range before {
		if !after[t] {
			lines = append(lines, sign[!t.allows]+identity+" is no longer "+t.text)
		}
	}
	return lines
}

func (p *Policy) bindingsByIdentity() map[string][]*binding {
	bindings := map[string][]*binding{}
	maps.Copy(bindings, p.literal)
	for _, b := range p.wildcard {
		bindings[b.identity.text] = append(bindings[b.identity.text], b)
	}
	return bindings
}

// termsOf returns all that the bindings of one identity pattern say.
func termsOf(bindings []*binding) map[term]bool {
	terms := map[term]bool{}
	var require Requirements
	for _, b := range bindings {
		require.tighten(b.require)
		for _, r := range b.rules {
			effect := "denied: "
			if r.allow {
				effect = "allowed: "
			}
			for _, action := range r.actions() {
				terms[term{effect + action, r.allow}] = true
			}
		}
	}

	maps.Copy(terms, requireTerms(require))
	return terms
}

func requireTerms(require Requirements) map[term]bool {
	terms := map[term]bool{}
	for _, r := range require.List() {
		terms[term{text: "required to have: " + r.Name + " " + r.Value}] = true
	}
	return terms
}

// actions returns each verb of a rule with each of its resources, as the tests of a document write them.
func (r *rule) actions() (actions []string) {
	for _, v := range Verbs() {
		switch {
		case !r.verbs.has(v):
		case v == Issue:
			for _, identity := range r.identities {
				actions = append(actions, v.String()+" "+identity.text)
			}
		case !v.HasResource():
			actions = append(actions, v.String())
		default:
			for _, t := range r.topics {
				actions = append(actions, v.String()+" "+t.text)
			}
			for _, g := range r.groups {
				if r.groupsApplyTo(v) {
					actions = append(actions, v.String()+" "+groupPrefix+g.text)
				}
			}
		}
	}
	return actions
}

// withoutLines returns a copy that does not depend on where the quotas are in their document.
func (q *quotas) withoutLines() (plain quotas) {
	for _, rate := range q.rates {
		rate.Line = 0
		plain.rates = append(plain.rates, rate)
	}

	for _, original := range q.storage {
		storage := *original
		storage.Line = 0
		plain.storage = append(plain.storage, &storage)
	}
	return plain
}
