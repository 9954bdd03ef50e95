package policy

import (
	"regexp"

	"github.com/waxwing-mq/waxwing/internal/format"
)

// SpellingsSince is the first cluster version whose nodes all read sizes such as 1.5Gi, durations such as 2w, and
// tests such as "manage group:g". An older node cannot compile a document that has one, and would deny everything.
const SpellingsSince format.ClusterVersion = 4

// What the nodes of earlier cluster versions read.
var (
	strictSize     = regexp.MustCompile(`^\s*\d+\s*([KMGT]iB|[kMGT]?B)?(/s)?$|^unlimited$`)
	strictDuration = regexp.MustCompile(`^([0-5]?\d{1,4}d)?([\d.]+([nuµμm]?s|m|h))*$|^0$`)
)

// noteSpelling remembers a size or a duration that needs SpellingsSince.
func (p *parser) noteSpelling(text string, strict *regexp.Regexp) {
	if !strict.MatchString(text) {
		p.doc.newSpelling = text
	}
}

// NewSpelling returns a size, a duration or a test of the document that needs SpellingsSince, or "".
func (p *Policy) NewSpelling() string { return p.newSpelling }
