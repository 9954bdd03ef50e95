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

// Subscribes returns a function that reports whether any member subscribes to a topic, by name or by a regular
// expression. It ignores rights. It compiles the expressions, so call it once for many topics.
func (g *KafkaGeneration) Subscribes() func(topic.Name) bool {
	names := g.topics()
	var matchers []func(topic.Name) bool
	for _, regex := range g.regexes() {
		matchers = append(matchers, matcherOf(regex))
	}

	return func(name topic.Name) bool {
		for _, matches := range matchers {
			if matches(name) {
				return true
			}
		}

		_, named := slices.BinarySearch(names, name)
		return named
	}
}

// matchesByRegex reports whether a topic matches an expression of a group's members, or of its last ones. It asks
// regexesOf only if there is an expression.
func (v *View) matchesByRegex(g *KafkaGroup, name topic.Name, regexesOf func(group topic.Name) bool) bool {
	regexes := append(g.regexes(), v.attachments.history(g.Name).regexes...)
	if len(regexes) == 0 || !regexesOf(g.Name) {
		return false
	}

	return slices.ContainsFunc(regexes, func(regex string) bool { return matcherOf(regex)(name) })
}

// matcherOf compiles a stored expression. If only another release can compile it, it matches every topic, so that no
// queue deletes what the group may need.
func matcherOf(regex string) func(topic.Name) bool {
	compiled, err := topicregex.Compile(regex)
	if err != nil {
		return func(topic.Name) bool { return true }
	}

	return compiled.Match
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
