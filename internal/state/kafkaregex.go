package state

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/topicregex"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The state has the text of a member's regular expression, and not its matches, so that the expression also covers
// topics that appear later. Apply never evaluates one: that would delay all writes, and nodes that were built with
// different releases of Go could disagree.

// matchesByRegex reports whether a topic matches an expression of a group's members, or of its last ones. It asks
// regexesOf only if there is an expression.
func (v *View) matchesByRegex(g *KafkaGroup, name topic.Name, regexesOf func(group topic.Name) bool) bool {
	regexes := append(g.regexes(), v.attachments.history(g.Name).regexes...)
	if len(regexes) == 0 || !regexesOf(g.Name) {
		return false
	}

	for _, regex := range regexes {
		// If only another release can compile the expression, it matches, so that no queue deletes what the group needs.
		compiled, err := topicregex.Compile(regex)
		if err != nil || compiled.Match(name) {
			return true
		}
	}

	return false
}

// regexes returns the distinct regular expressions of the members, sorted.
func (g *KafkaGeneration) regexes() []string {
	found := map[string]bool{}
	for i := range g.Members {
		found[g.Members[i].Regex] = true
	}
	delete(found, "")

	return slices.Sorted(maps.Keys(found))
}
