package policy

import (
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// node is a node in a trie of patterns, with one level per segment. A lookup costs a few steps per segment, or
// per byte where there are prefixes, however many patterns there are.
type node struct {
	children map[string]*node // by literal segment
	prefixes map[string]*hit  // patterns that end here in a prefix such as "app-*", by the text before the '*'
	star     *node            // after '*'
	end      hit              // patterns that end here
	tail     hit              // patterns that end in '>' here
}

// hit holds the first allow and the first deny of a node, in document order.
type hit struct {
	allow, deny *rule
}

// add keeps r if it comes earlier in the document than the allow or deny rule that h holds.
func (h *hit) add(r *rule) {
	place := &h.deny
	if r.allow {
		place = &h.allow
	}
	if *place == nil || r.order < (*place).order {
		*place = r
	}
}

func (h *hit) merge(from *hit) {
	if from.allow != nil {
		h.add(from.allow)
	}
	if from.deny != nil {
		h.add(from.deny)
	}
}

// insert adds a pattern of a rule.
func (n *node) insert(p topic.Pattern, r *rule) {
	rest, more := p.String(), true
	for more {
		var seg string
		seg, rest, more = strings.Cut(rest, ".")
		if seg == ">" {
			n.tail.add(r)
			return
		}
		if text, ok := strings.CutSuffix(seg, "*"); ok && text != "" {
			n.prefix(topic.Unescape(text)).add(r)
			return
		}
		n = n.child(seg)
	}

	n.end.add(r)
}

func (n *node) prefix(text string) *hit {
	if n.prefixes == nil {
		n.prefixes = map[string]*hit{}
	}
	if n.prefixes[text] == nil {
		n.prefixes[text] = &hit{}
	}
	return n.prefixes[text]
}

// child returns the node for a segment, and creates it if necessary.
func (n *node) child(seg string) *node {
	if seg == "*" {
		if n.star == nil {
			n.star = &node{}
		}
		return n.star
	}

	seg = topic.Unescape(seg)
	child := n.children[seg]
	if child == nil {
		child = &node{}
		if n.children == nil {
			n.children = map[string]*node{}
		}
		n.children[seg] = child
	}
	return child
}

// find merges the hits of all patterns that match the rest of a name. Wildcards are not among the children, so
// a "*" in an id is only text.
func (n *node) find(rest string, best *hit) {
	best.merge(&n.tail)
	seg, rest, more := strings.Cut(rest, ".")
	for end := len(seg); end > 0 && n.prefixes != nil; end-- {
		if h := n.prefixes[seg[:end]]; h != nil {
			best.merge(h)
		}
	}

	if child := n.children[seg]; child != nil {
		child.descend(rest, more, best)
	}
	if n.star != nil {
		n.star.descend(rest, more, best)
	}
}

func (n *node) descend(rest string, more bool, best *hit) {
	if more {
		n.find(rest, best)
		return
	}
	best.merge(&n.end)
}
