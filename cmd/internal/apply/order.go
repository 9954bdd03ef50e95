package apply

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// phase says when a topic or group is created or altered. Every change is checked against the cluster as it is, so no
// earlier change may make a broker refuse it. Deletions follow the phases (see prune), and then new protections (see
// postponeProtection).
type phase int

const (
	phasePolicy phase = iota // It may grant the rights for the rest.
	phaseTopic               // Groups need their topics.

	// A topic that becomes a queue keeps its dead jobs according to the retention of their dead-letter topic.
	phaseQueue

	// Once a topic gets the dead jobs of a protected queue, it cannot become a queue any more. So it does that before
	// most groups change, and only its own groups come earlier.
	phaseDeadLetterGroup
	phaseDeadLetterQueue

	// Groups gain a queue before others leave it. In between, it would delete the jobs that its other groups have
	// finished.
	phaseGroup
	phaseMovingGroup
	phaseLeavingGroup

	// A queue accepts a group with filters only once it has one without.
	phaseFilteredGroup

	// A topic becomes a queue after its groups have gained it, or it would delete their jobs.
	phaseGainedQueue
)

// sortChanges puts the changes into the order of their phases.
func (p *plan) sortChanges() {
	phases := map[*change]phase{}
	earlyGroups := map[string]bool{}

	// The topics are still listed before the groups, so earlyGroups is complete at the first group.
	for _, c := range p.changes {
		switch {
		case c.Kind == "policy":
			phases[c] = phasePolicy
		case c.Kind == "group":
			phases[c] = p.phaseOfGroup(c.Name, earlyGroups[c.Name])
		case c.Action != "alter" || !p.topics[c.Name].spec.Queue || p.existing.topics[c.Name].Queue:
			phases[c] = phaseTopic
		case len(p.groupsThatGain(c.Name)) == 0:
			phases[c] = phaseQueue
		case p.getsProtectedJobs(c.Name):
			phases[c] = phaseDeadLetterQueue
			for _, group := range p.groupsThatGain(c.Name) {
				earlyGroups[group] = true
			}
		default:
			phases[c] = phaseGainedQueue
		}
	}

	// Among new queues, too, a dead-letter topic comes before its sources.
	depths := p.deadLetterDepths()
	depthOf := func(c *change) int {
		if c.Kind != "topic" || phases[c] == phaseTopic {
			return 0
		}
		return depths[c.Name]
	}

	slices.SortStableFunc(p.changes, func(a, b *change) int {
		return cmp.Or(cmp.Compare(phases[a], phases[b]), cmp.Compare(depthOf(b), depthOf(a)))
	})
}

// phaseOfGroup returns when a group changes. isEarly says that it gains a topic of phaseDeadLetterQueue.
func (p *plan) phaseOfGroup(name string, isEarly bool) phase {
	old := p.existing.groups[name].Topics
	want := &p.groups[name].spec

	gains := slices.ContainsFunc(want.Topics, func(t string) bool { return !slices.Contains(old, t) })
	leaves := slices.ContainsFunc(old, func(t string) bool { return !slices.Contains(want.Topics, t) })

	switch {
	case len(want.Filters) > 0:
		return phaseFilteredGroup
	case isEarly:
		return phaseDeadLetterGroup
	case !leaves:
		return phaseGroup
	case gains:
		return phaseMovingGroup
	}
	return phaseLeavingGroup
}

// getsProtectedJobs reports whether a declared group puts the dead jobs of a queue that is already protected into a
// topic.
func (p *plan) getsProtectedJobs(deadLetters string) bool {
	for _, g := range p.groups {
		if g.spec.DeadLetter != deadLetters {
			continue
		}

		for name, t := range p.existing.topics {
			if t.Queue && t.Protected && g.spec.Matches(topic.Name(name)) {
				return true
			}
		}
	}

	return false
}

// deadLetterDepths returns, for each present dead-letter topic, how many times a job can have died on its way there.
func (p *plan) deadLetterDepths() map[string]int {
	writers := map[string][]client.GroupSpec{}
	for _, g := range p.existing.groups {
		if g.DeadLetter != "" {
			writers[g.DeadLetter] = append(writers[g.DeadLetter], g.GroupSpec)
		}
	}

	depths := map[string]int{}
	var visit func(name string) int
	visit = func(name string) int {
		if depths[name] > 0 { // This also ends a circle of topics, in which no order is better than another.
			return depths[name]
		}

		depths[name] = 1
		for source := range writers {
			consumes := func(g client.GroupSpec) bool { return g.Matches(topic.Name(source)) }
			if slices.ContainsFunc(writers[name], consumes) {
				depth := visit(source) + 1
				depths[name] = max(depths[name], depth)
			}
		}
		return depths[name]
	}

	for name := range matching(writers, ">") {
		visit(name)
	}
	return depths
}

// postponeProtection protects queues in changes of their own, after all others, if another topic is shortened or
// deleted. That topic may have their dead letters, even through a group that the caller cannot see, and the protection
// would then forbid its change.
func (p *plan) postponeProtection() {
	var deleting []*change
	for _, c := range p.changes {
		if c.preview != nil && c.Kind == "topic" {
			deleting = append(deleting, c)
		}
	}

	var others, protections []*change
	for _, c := range p.changes {
		old, exists := p.existing.topics[c.Name]
		want, _ := p.topicSpec(c.Name)

		protectsQueue := c.Kind == "topic" && want.Queue && want.Protected && !old.Protected
		isOther := func(d *change) bool { return d != c }
		if !protectsQueue || !slices.ContainsFunc(deleting, isOther) {
			others = append(others, c)
			continue
		}

		// compareTopic has accepted the whole change, so neither part can be invalid.
		unprotected := want
		unprotected.Protected = false
		first, _ := compare(setting.Topic, &old.TopicSpec, &unprotected, exists)
		last, _ := compare(setting.Topic, &unprotected, &want, true)

		if len(first.names) == 0 {
			protections = append(protections, c)
			continue
		}

		c.Details = first.lines
		c.do = p.changeTopic(c.Name, first)
		others = append(others, c)
		protections = append(protections,
			&change{Action: "alter", Kind: "topic", Name: c.Name, Details: last.lines, do: p.changeTopic(c.Name, last)})
	}

	p.changes = append(others, protections...)
}
