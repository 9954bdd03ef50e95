package policy

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// counterexample returns a name that matches the question's pattern, and for which the decision is not the wanted one.
// Like topic.Covered, it ignores the limit on the length of names.
func (q *question) counterexample(s *Subject, wantAllowed bool) (name topic.Name, found bool) {
	onTopics := !q.onGroups || q.verb == Manage // Manage finds groups among its topics, too.

	var rules []*node
	if onTopics {
		rules = append(rules, &s.topics[q.verb])
	}
	if q.onGroups {
		rules = append(rules, &s.groups[q.verb])
	}

	// A name is denied if no allow rule matches it, or if a deny rule does. It is allowed if an allow rule matches it,
	// and no deny rule.
	search := nameSearch{avoidsAllows: wantAllowed}
	if wantAllowed {
		if name, found := search.find(rules, q.pattern.String(), ">"); found {
			return topic.Name(name), true
		}
		rules = nil
	}

	for _, g := range s.grants {
		applies := g.has(q.verb) && (g.group && q.onGroups || !g.group && onTopics)
		if !applies || g.rule.allow == wantAllowed {
			continue
		}
		if name, found := search.find(rules, q.pattern.String(), g.pattern.String()); found {
			return topic.Name(name), true
		}
	}

	return "", false
}

// nameSearch looks for a name that avoids all allow rules, or all deny rules, of some tries.
type nameSearch struct{ avoidsAllows bool }

// find returns a name that both patterns match, and none of the avoided rules below the nodes.
func (s nameSearch) find(nodes []*node, patternA, patternB string) (name string, found bool) {
	a := headOf(patternA)
	b := headOf(patternB)
	both, overlap := a.intersect(b)
	if !overlap || slices.ContainsFunc(nodes, func(n *node) bool { return s.avoids(&n.tail) }) {
		return "", false
	}

	for _, segment := range s.candidates(nodes, both) {
		next := childrenFor(nodes, segment)
		if both.mayEnd && !slices.ContainsFunc(next, func(n *node) bool { return s.avoids(&n.end) }) {
			return segment, true
		}
		if !both.mayContinue {
			continue
		}
		if rest, found := s.find(next, a.rest, b.rest); found {
			return segment + "." + rest, true
		}
	}

	return "", false
}

func (s nameSearch) avoids(h *hit) bool {
	if s.avoidsAllows {
		return h.allow != nil
	}
	return h.deny != nil
}

// segmentBytes are the characters of topic names, beginning with those that read best in an example.
const segmentBytes = "xyzabcdefghijklmnopqrstuvw0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_-"

// candidates returns the segments that are worth trying for a head. A segment that no rule spells out matches the
// fewest rules, so it stands for all others. Only if prefixes leave no such segment are there several candidates.
func (s nameSearch) candidates(nodes []*node, h head) (list []string) {
	for queue := []string{h.text}; len(queue) > 0; queue = queue[1:] {
		segment := queue[0]
		if s.hasAvoidedPrefix(nodes, segment) {
			continue
		}

		isSpelledOut := slices.ContainsFunc(nodes, func(n *node) bool { return n.children[segment] != nil })
		if !h.isOpen || !isSpelledOut && segment != "" {
			return []string{segment}
		}

		list = append(list, segment)
		for _, c := range segmentBytes {
			queue = append(queue, segment+string(c))
		}
	}

	return list
}

func (s nameSearch) hasAvoidedPrefix(nodes []*node, segment string) bool {
	for _, n := range nodes {
		for end := len(segment); end > 0; end-- {
			if h := n.prefixes[segment[:end]]; h != nil && s.avoids(h) {
				return true
			}
		}
	}
	return false
}

// childrenFor returns the nodes to which a segment leads.
func childrenFor(nodes []*node, segment string) (children []*node) {
	for _, n := range nodes {
		if child := n.children[segment]; child != nil {
			children = append(children, child)
		}
		if n.star != nil {
			children = append(children, n.star)
		}
	}
	return children
}

// head is what a pattern requires of the first segment of a name.
type head struct {
	text                string
	isOpen              bool // Any text may follow within the segment.
	mayEnd, mayContinue bool
	rest                string // the pattern for the further segments
}

func headOf(pattern string) head {
	segment, rest, more := strings.Cut(pattern, ".")
	text := strings.TrimRight(segment, "*>")
	h := head{text: topic.Unescape(text), isOpen: text != segment, mayEnd: !more, mayContinue: more, rest: rest}

	// Both ">" and a prefix match whatever follows.
	if h.isOpen && segment != "*" {
		h.mayContinue = true
		h.rest = ">"
	}
	return h
}

// intersect returns what two heads require together, without a rest. overlap is false if no segment suits both.
func (h head) intersect(other head) (both head, overlap bool) {
	both = head{isOpen: h.isOpen && other.isOpen, mayEnd: h.mayEnd && other.mayEnd,
		mayContinue: h.mayContinue && other.mayContinue}

	// If both texts can be satisfied, one begins with the other, and so the greater is the longer.
	both.text = max(h.text, other.text)
	return both, h.accepts(both.text) && other.accepts(both.text)
}

func (h head) accepts(segment string) bool {
	return segment == h.text || h.isOpen && strings.HasPrefix(segment, h.text)
}
