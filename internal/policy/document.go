package policy

// document is a policy document after reading and checking.
type document struct {
	roles    map[string]*role
	bindings []*binding
	auto     []autoRule
	tests    []testCase
	quotas   quotas
	require  Requirements // of every identity
}

// role is a named list of rules.
type role struct {
	rules   []*rule
	require Requirements
}

// rule allows or denies verbs on what its templates match.
type rule struct {
	allow  bool
	verbs  verbSet
	topics []template
	groups []template

	identities []identityPattern // of Issue

	order int // in the document
	on    Decision
}

// patterns is how many patterns the rule has.
func (r *rule) patterns() int { return len(r.topics) + len(r.groups) + len(r.identities) }

// binding gives the identities that match its pattern the rules of its roles and its own.
type binding struct {
	line     int
	identity identityPattern
	roles    []roleRef
	rules    []*rule      // its own, then those of its roles
	require  Requirements // its own and those of its roles
	index    int          // in the document
	captures bool         // some rule uses a capture
}

// roleRef is a reference to a role. It is resolved when the whole document is read.
type roleRef struct {
	name string
	line int
}

// patterns is how many patterns an identity gets by this binding (at least 1).
func (b *binding) patterns() int {
	n := 1
	for _, r := range b.rules {
		n += r.patterns()
	}
	return n
}
