package policy

// Decision says whether an action is allowed, and which rule decided. Decisions are comparable.
type Decision struct {
	Allow   bool
	Rule    string // like "roles.publisher.allow[0]"; empty if no rule matched, which denies
	Line    int    // the rule's line in the document, or 0 without a rule
	Version uint64 // the version of the policy
	Reason  string // one of the Reason constants
}

// Values of Decision.Reason.
const (
	ReasonAllowed   = "an allow rule matches"
	ReasonCombined  = "allow rules cover it together"
	ReasonDenied    = "a deny rule matches"
	ReasonNoRule    = "no rule allows it"
	ReasonNoBinding = "no binding matches this identity"
	ReasonNoPolicy  = "there is no valid policy, so everything is denied"
	ReasonPartly    = "no set of allow rules covers all of the pattern"
)

// Right is one rule about what a principal may do.
type Right struct {
	Allow   bool
	Verb    Verb
	Pattern string // a pattern of topics or identities, or of groups after "group:"; empty for a verb without a resource
	Rule    string
	Line    int
}
