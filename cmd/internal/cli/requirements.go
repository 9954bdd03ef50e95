package cli

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// Requirement is one thing that the policy requires of a connection, as commands print it.
type Requirement struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Line  uint64 `json:"line"`
}

func (r Requirement) String() string { return fmt.Sprintf("%s: %s (line %d)", r.Name, r.Value, r.Line) }

// Requirements lists the requirements that are set.
func Requirements(r client.Requirements) []Requirement {
	list := []Requirement{}
	if r.HybridKex {
		list = append(list, Requirement{"kex", "hybrid", r.KexLine})
	}
	if age := time.Duration(r.MaxAgeMs) * time.Millisecond; age != 0 {
		list = append(list, Requirement{"max_age", age.String(), r.MaxAgeLine})
	}
	return list
}
