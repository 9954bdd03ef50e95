package policy

import "maps"

// Warnings returns the rules that are valid, but do not mean what they seem to. There are at most 50.
func (p *Policy) Warnings() []Error { return p.warnings }

// warnOfRule notes an allow rule for Manage whose groups are not the ones that it lets a client manage.
func (p *parser) warnOfRule(r *rule) {
	hasIgnoredGroups := r.allow && r.verbs.has(Manage) && len(r.groups) > 0
	if !hasIgnoredGroups || maps.Equal(textsOf(r.groups), textsOf(r.topics)) || len(p.doc.warnings) == errorsMax {
		return
	}

	p.doc.warnings = append(p.doc.warnings, Error{Line: r.decision.Line, Text: r.decision.Rule +
		" allows manage on the groups that match its topics, not on its groups; give manage a rule of its own, " +
		"and list both topics and groups under topics"})
}

func textsOf(templates []template) map[string]bool {
	texts := map[string]bool{}
	for _, t := range templates {
		texts[t.text] = true
	}
	return texts
}
