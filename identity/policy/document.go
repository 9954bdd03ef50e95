package policy

// document is a policy document after reading and checking.
type document struct {
	roles    map[string]*role
	bindings []*binding
	auto     []autoRule
	tests    []testCase
	quotas   quotas
	require  Requirements // applies to every identity

	oidc      []*oidcRule
	namesOIDC bool // the section is there, even if it is empty, or a test has a token

	newSpelling string // see SpellingsSince
	warnings    Errors
	deepPattern error // about the first pattern that topic.CheckDepth refuses
}

// role is a named list of rules.
type role struct {
	rules   []*rule
	require Requirements
}

// rule allows or denies verbs on the resources that its templates match.
type rule struct {
	allow  bool
	verbs  verbSet
	topics []template // for Transact, these are transactional ids
	groups []template

	identities []identityPattern // only for Issue

	order    int      // the rule's position among all rules of the document
	decision Decision // the result when this rule decides
}

// patterns is how many patterns the rule has.
func (r *rule) patterns() int { return len(r.topics) + len(r.groups) + len(r.identities) }

// groupsApplyTo reports whether the rule's groups count for a verb. For Manage they count only in a deny rule, because
// stored policies have allow rules in which they grant nothing.
func (r *rule) groupsApplyTo(v Verb) bool { return v.HasGroups() || v == Manage && !r.allow }

// binding gives rules to the identities that match its pattern: its own rules, and those of its roles.
type binding struct {
	line     int
	identity identityPattern
	roles    []roleRef
	rules    []*rule      // its own, then those of its roles
	require  Requirements // its own and those of its roles
	index    int          // the binding's position in the document
	captures bool         // some rule uses a capture
}

// roleRef is a reference to a role. It is resolved when the whole document is read.
type roleRef struct {
	name string
	line int
}

// patterns returns how many patterns the binding gives to an identity, plus 1 for the binding itself.
func (b *binding) patterns() int {
	n := 1
	for _, r := range b.rules {
		n += r.patterns()
	}
	return n
}
