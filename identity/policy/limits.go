package policy

import (
	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of a document. They limit the cost of compiling it and of decisions.
const (
	DocumentBytesMax = 256 << 10
	rolesMax         = 1_000
	bindingsMax      = 10_000
	rulesMax         = 10_000 // in roles and bindings together
	patternsMax      = 20_000 // in all rules together
	perSubjectMax    = 5_000  // patterns that one identity can get from all of its bindings
	autoCreateMax    = 1_000
	oidcRulesMax     = 1_000
	oidcIssuersMax   = 100    // whose keys are fetched
	conditionsMax    = 16     // of one oidc rule
	combinationsMax  = 10_000 // of the values of conditions, in all oidc rules together
	quotasMax        = 1_000
	testsMax         = 1_000 // entries of tests
	checksMax        = 2_000 // lines of can and cannot together
	errorsMax        = 50    // reported for one document
	nameBytesMax     = 64    // of roles and captures
	identityBytesMax = topic.PrincipalBytesMax
	partitionsMax    = 4_096 // of an auto-created topic
)

// cacheWeightMax bounds a cache of subjects. Each subject weighs 1, plus the number of its patterns.
const cacheWeightMax = 200_000

// CheckPatterns fails if the document has a pattern that topic.CheckDepth refuses. Only new documents must pass.
func (p *Policy) CheckPatterns() error { return p.deepPattern }

func (p *parser) noteDepth(n *yaml.Node, pattern string) {
	if err := topic.CheckDepth(pattern); err != nil && p.doc.deepPattern == nil {
		p.doc.deepPattern = Error{Line: n.Line, Text: err.Error()}
	}
}
