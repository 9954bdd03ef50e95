package policy

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// parser reads a document from YAML nodes. It names rules by their position.
//
// Many of its methods note the number of problems before they read an item, and check the item as a whole only if that
// number is unchanged. One mistake then causes one error.
type parser struct {
	reader
	doc      document
	rules    int // how many rules were read so far
	patterns int // how many patterns were read so far
}

// parse reads and checks a whole document. The error is Errors.
func parse(doc []byte) (d *document, err error) {
	err = guard.Decode(guard.Policy, func() error {
		d, err = parseDocument(doc)
		return err
	})
	if guard.Panicked(err) {
		var r reader
		r.problemAt(0, "%v", err)
		return nil, r.err()
	}
	return d, err
}

func parseDocument(doc []byte) (*document, error) {
	p := parser{doc: document{roles: map[string]*role{}}}
	if top := p.root(doc); top != nil {
		p.fields(top, "the policy",
			field{"roles", p.roles},
			field{"bindings", p.bindings},
			field{"auto_create", p.autoCreate},
			field{"quotas", p.quotas},
			field{"oidc", p.oidcRules},
			field{"tests", p.tests},
			p.require(&p.doc.require),
		)
	}

	p.resolve()
	p.checkOIDC()
	return &p.doc, p.err()
}

func (p *parser) roles(n *yaml.Node) {
	if len(n.Content)/2 > rolesMax {
		p.problem(n, "roles has %d items; at most %d are allowed", len(n.Content)/2, rolesMax)
		return
	}
	p.mapping(n, "roles", func(name string, at, value *yaml.Node) {
		if !safeSegment(name) || len(name) > nameBytesMax {
			p.problem(at, "role name %.64q must be of A-Z, a-z, 0-9, '_' and '-', at most %d bytes", name, nameBytesMax)
			return
		}
		r := &role{}
		p.doc.roles[name] = r
		p.fields(value, "a role", append(p.allowDeny("roles."+name, &r.rules), p.require(&r.require))...)
	})
}

// allowDeny returns the fields allow and deny, which roles and bindings both have.
func (p *parser) allowDeny(place string, into *[]*rule) []field {
	return []field{
		{"allow", func(n *yaml.Node) { p.ruleList(n, place+".allow", true, into) }},
		{"deny", func(n *yaml.Node) { p.ruleList(n, place+".deny", false, into) }},
	}
}

func (p *parser) ruleList(n *yaml.Node, place string, allow bool, into *[]*rule) {
	p.list(n, place, rulesMax, func(i int, item *yaml.Node) {
		*into = append(*into, p.rule(item, fmt.Sprintf("%s[%d]", place, i), allow))
	})
}

// rule reads and checks one rule. place is its name in decisions, such as "roles.publisher.allow[0]". Mistakes are
// added to p.problems, and a rule is returned even then.
func (p *parser) rule(n *yaml.Node, place string, allow bool) *rule {
	p.rules++
	r := &rule{allow: allow, order: p.rules,
		decision: Decision{Allow: allow, Rule: place, Line: n.Line, Reason: ReasonDenied}}
	if allow {
		r.decision.Reason = ReasonAllowed
	}

	// Topics and transactional ids are parsed afterwards. How they are read depends on the verbs, which may come later in
	// the mapping.
	before := len(p.problems)
	var topics, ids *yaml.Node
	p.fields(n, "a rule",
		field{"verbs", func(n *yaml.Node) { p.verbs(n, r) }},
		field{"topics", func(n *yaml.Node) { topics = n }},
		field{"groups", func(n *yaml.Node) { p.templates(n, "groups", idPatterns, &r.groups) }},
		field{"identities", func(n *yaml.Node) { p.identities(n, r) }},
		field{"transactional_ids", func(n *yaml.Node) { ids = n }},
	)

	switch {
	case ids != nil || r.verbs.has(Transact):
		// The ids are kept in r.topics, so the rule cannot have topics or other verbs as well.
		if ids != nil {
			p.templates(ids, "transactional_ids", idPatterns, &r.topics)
		}
		if len(p.problems) == before && (r.verbs != 1<<Transact || len(r.topics) == 0 || topics != nil) {
			p.problem(n, "transact needs a rule of its own, such as {verbs: [transact], transactional_ids: [\"orders.>\"]}")
		}
	case topics == nil:
	case r.verbs == 1<<Manage: // manage matches groups against its topics too, and group names have the grammar of ids
		p.templates(topics, "topics", idPatterns, &r.topics)
	default:
		p.templates(topics, "topics", namePatterns, &r.topics)
	}

	if len(p.problems) == before {
		p.checkRule(n, r)
		p.warnOfRule(r)
	}
	if p.rules == rulesMax+1 { // report only the first rule beyond the limit
		p.problem(n, "the document has more than %d rules", rulesMax)
	}
	return r
}

func (p *parser) verbs(n *yaml.Node, r *rule) {
	p.list(n, "verbs", int(verbEnd), func(_ int, item *yaml.Node) {
		if v, ok := parsed(p, item, "a verb", ParseVerb); ok {
			r.verbs.add(v)
		}
	})
}

func (p *parser) templates(n *yaml.Node, what string, g grammar, into *[]template) {
	p.list(n, what, patternsMax, func(_ int, item *yaml.Node) {
		if t, ok := parsed(p, item, "a pattern", g.template); ok {
			*into = append(*into, t)
			p.noteDepth(item, t.text)
			p.countPattern(item)
		}
	})
}

func (p *parser) countPattern(n *yaml.Node) {
	p.patterns++
	if p.patterns == patternsMax+1 {
		p.problem(n, "the document has more than %d patterns", patternsMax)
	}
}

// checkRule refuses rules without effect, which are mistakes.
func (p *parser) checkRule(n *yaml.Node, r *rule) {
	resource := r.verbs & resourceVerbs
	switch {
	case r.verbs == 0:
		p.problem(n, "a rule needs verbs")
	case !r.allow && slices.ContainsFunc(slices.Concat(r.topics, r.groups), template.endsWithDot):
		p.problem(n, "a pattern that ends with a dot is not a prefix, and would deny only one name; end it with .> or .*")
	case r.verbs.has(Issue) || len(r.identities) > 0:
		if r.verbs != 1<<Issue || len(r.identities) == 0 || len(r.identities) != r.patterns() {
			p.problem(n, "issue needs a rule of its own, such as {verbs: [issue], identities: [\"spiffe://TD/client/*\"]}")
		}
	case resource != 0 && r.patterns() == 0:
		p.problem(n, "a rule for these verbs needs topics (for consume and describe: topics or groups)")
	case resource == 0 && r.patterns() != 0:
		p.problem(n, "observe, admin and backup have no topics or groups; use a separate rule for them")
	case len(r.groups) != 0 && r.verbs&groupVerbs == 0:
		p.problem(n, "only the verbs consume and describe have groups")
	case len(r.topics) == 0 && resource&^groupVerbs != 0:
		p.problem(n, "a rule for publish, subscribe, manage or import needs topics")
	}
}

func (p *parser) bindings(n *yaml.Node) {
	p.list(n, "bindings", bindingsMax, func(i int, item *yaml.Node) {
		b := &binding{line: item.Line, index: i}
		place := fmt.Sprintf("bindings[%d]", i)
		known := append([]field{
			{"identity", func(n *yaml.Node) { p.identity(n, &b.identity) }},
			{"roles", func(n *yaml.Node) { p.roleRefs(n, b) }},
		}, p.allowDeny(place, &b.rules)...)

		before := len(p.problems)
		p.fields(item, "a binding", append(known, p.require(&b.require))...)
		if len(p.problems) == before {
			p.checkBinding(item, b)
		}
		p.doc.bindings = append(p.doc.bindings, b)
	})
}

func (p *parser) identity(n *yaml.Node, into *identityPattern) {
	if id, ok := parsed(p, n, "identity", parseIdentity); ok {
		*into = id
	}
}

func (p *parser) roleRefs(n *yaml.Node, b *binding) {
	p.list(n, "roles of a binding", rolesMax, func(_ int, item *yaml.Node) {
		name, ok := p.text(item, "a role")
		if !ok {
			return
		}

		for _, have := range b.roles {
			if have.name == name {
				p.problem(item, "role %.64q is listed twice", name)
				return
			}
		}
		b.roles = append(b.roles, roleRef{name, item.Line})
	})
}

func (p *parser) checkBinding(n *yaml.Node, b *binding) {
	switch {
	case b.identity.text == "":
		p.problem(n, "a binding needs an identity")
	case len(b.roles) == 0 && len(b.rules) == 0 && b.require == Requirements{}:
		p.problem(n, "a binding needs roles, allow, deny or require")
	}
}
