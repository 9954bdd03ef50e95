package topicregex

import "github.com/waxwing-mq/waxwing/protocol/topic"

// probeCostMax is enough for thousands of usual expressions. The worst ones reach it in about two seconds.
const probeCostMax = 200_000

// Probe tries the expressions of one client on one name, with a limit on the work. It is for one goroutine.
type Probe struct {
	name     topic.Name
	verdicts map[string]bool
	cost     int
}

// NewProbe returns a Probe for a name.
func NewProbe(name topic.Name) *Probe {
	return &Probe{name: name, verdicts: map[string]bool{}}
}

// MayMatch is false only if the expression certainly does not match the name. So it is true once the limit is reached,
// and for an expression that only another release can compile.
func (p *Probe) MayMatch(expr string) bool {
	if verdict, known := p.verdicts[expr]; known || expr == "" {
		return verdict
	}
	if p.cost >= probeCostMax {
		return true
	}

	regex, err := Compile(expr)
	if err != nil {
		return true
	}

	p.cost += regex.cost
	p.verdicts[expr] = regex.Match(p.name)

	return p.verdicts[expr]
}
