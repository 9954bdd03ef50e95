package adminjson

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Policy is a version of the policy.
type Policy struct {
	Version   uint64 `json:"version"`
	ChangedBy string `json:"changed_by"`
	Changed   string `json:"changed"`
	Document  string `json:"document"`
}

// Decision is what the policy says, and which rule says so.
type Decision struct {
	Allow   bool   `json:"allow"`
	Rule    string `json:"rule"`
	Line    uint64 `json:"line"`
	Version uint64 `json:"version"`
	Reason  string `json:"reason"`

	Require []Requirement `json:"require"`
}

// DecisionOf converts a decision.
func DecisionOf(d *protocol.Decision) *Decision {
	return &Decision{d.Allow, d.Rule, d.Line, d.Version, d.Reason, Requirements(d.Require)}
}

// Requirement is one thing that the policy requires of a connection.
type Requirement struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Line  uint64 `json:"line"`
}

func (r Requirement) String() string { return fmt.Sprintf("%s: %s (line %d)", r.Name, r.Value, r.Line) }

// Requirements lists the requirements that are set.
func Requirements(r protocol.Requirements) []Requirement {
	list := []Requirement{}
	if r.HybridKex {
		list = append(list, Requirement{"kex", "hybrid", r.KexLine})
	}
	if age := time.Duration(r.MaxAgeMs) * time.Millisecond; age != 0 {
		list = append(list, Requirement{"max_age", age.String(), r.MaxAgeLine})
	}
	return list
}
