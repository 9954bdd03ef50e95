package policy

import "slices"

// resolve ties bindings to their roles once the whole document is read. It then checks their captures, and how many
// patterns one identity can get.
func (p *parser) resolve() {
	// In the worst case, an identity matches its literal bindings and every binding with a wildcard.
	literal := map[string]int{}
	wild := 0
	for _, b := range p.doc.bindings {
		p.resolveRoles(b)
		if b.identity.text == "" {
			continue // the missing or invalid identity is already reported
		}

		p.checkCaptures(b)
		if !b.identity.literal {
			wild += b.patterns()
		} else {
			literal[b.identity.text] += b.patterns()
		}

		if most := wild + literal[b.identity.text]; most > perSubjectMax {
			p.problemAt(b.line, "with this binding one identity can get more than %d patterns", perSubjectMax)
			return
		}
	}

	p.checkWorst(wild, literal)
}

// checkWorst repeats the check of resolve with the final counts. That catches a literal binding which exceeds the limit
// only together with wildcard bindings that come later in the document.
func (p *parser) checkWorst(wild int, literal map[string]int) {
	for _, n := range literal {
		if wild+n > perSubjectMax {
			p.problemAt(0, "one identity can get more than %d patterns from all of its bindings", perSubjectMax)
			return
		}
	}
}

func (p *parser) resolveRoles(b *binding) {
	for _, ref := range b.roles {
		r, ok := p.doc.roles[ref.name]
		if !ok {
			p.problemAt(ref.line, "role %.64q is not defined", ref.name)
			continue
		}
		b.rules = append(b.rules, r.rules...)
		b.require.tighten(r.require)
	}
}

// checkCaptures reports a rule that uses a capture which the binding's identity does not define. It also sets
// b.captures.
func (p *parser) checkCaptures(b *binding) {
	names := b.identity.captureNames()
	for _, r := range b.rules {
		var uses []string
		for _, t := range slices.Concat(r.topics, r.groups) {
			uses = append(uses, t.uses...)
		}

		for i := range r.identities {
			uses = append(uses, r.identities[i].captureNames()...)
		}

		b.captures = b.captures || len(uses) > 0
		for _, use := range uses {
			if !slices.Contains(names, use) {
				p.problemAt(b.line, "%s uses {%s} (line %d), which the identity %.128q does not capture", r.decision.Rule,
					use, r.decision.Line, b.identity.text)
				return
			}
		}
	}
}
