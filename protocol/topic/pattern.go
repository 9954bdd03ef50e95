package topic

import "strings"

// Pattern matches names by whole segments: '*' stands for exactly one segment, '>' as
// the last segment for one or more. See also OrPrefix. Patterns are comparable; the zero Pattern matches nothing.
type Pattern struct{ text string }

// ParsePattern checks s against the grammar of patterns. Every name is a pattern.
func ParsePattern(s string) (Pattern, error) {
	if reason := check(s, true); reason != "" {
		return Pattern{}, &SyntaxError{What: "pattern", Input: clip(s), Reason: reason}
	}
	return Pattern{s}, nil
}

// OrPrefix wraps ParsePattern or ParseIDPattern so that it also accepts prefix patterns, which only the policy has. A
// prefix pattern ends with a '*' that follows other text in its segment. That '*' stands for any text, which may be
// empty or have dots: "billing-*" matches "billing-", "billing-a" and "billing-a.b".
func OrPrefix(parse func(string) (Pattern, error)) func(string) (Pattern, error) {
	return func(s string) (Pattern, error) {
		last := s[strings.LastIndexByte(s, '.')+1:]
		if !isPrefix(last) || strings.ContainsAny(last[:len(last)-1], "*>") {
			return parse(s)
		}
		if _, err := parse(s[:len(s)-1]); err != nil {
			return Pattern{}, err
		}
		return Pattern{s}, nil
	}
}

func isPrefix(segment string) bool { return len(segment) > 1 && segment[len(segment)-1] == '*' }

// matchesPrefix reports whether the segment p is a prefix pattern that matches text.
func matchesPrefix(text, p string) bool { return isPrefix(p) && strings.HasPrefix(text, p[:len(p)-1]) }

func (p Pattern) String() string { return p.text }

// Literal returns the only name that p matches, if p has no wildcard.
func (p Pattern) Literal() (Name, bool) {
	if p.text == "" || strings.ContainsAny(p.text, "*>") {
		return "", false
	}
	return Name(Unescape(p.text)), true
}

// Match reports whether p matches n. It does not allocate.
func (p Pattern) Match(n Name) bool { return match(p.text, string(n)) }

// Match is Pattern.Match for the text of a pattern that ParsePattern has accepted.
func Match(pattern string, n Name) bool { return match(pattern, string(n)) }

// match compares the text between two wildcards in one step, so the number of segments costs nothing.
func match(pattern, name string) bool {
	if pattern == "" || name == "" {
		return false
	}

	for {
		star := strings.IndexByte(pattern, '*')
		if star < 0 {
			text, isOpen := strings.CutSuffix(pattern, ">")
			return name == text || isOpen && strings.HasPrefix(name, text)
		}

		if !strings.HasPrefix(name, pattern[:star]) {
			return false
		}
		if star > 0 && pattern[star-1] != '.' { // A prefix pattern also matches all further segments.
			return true
		}

		segmentBytes := strings.IndexByte(name[star:], '.')
		if segmentBytes < 0 {
			return star == len(pattern)-1
		}
		pattern, name = pattern[star+1:], name[star+segmentBytes:]
	}
}

// cutSegment splits off the first segment.
func cutSegment(s string) (seg, rest string, more bool) {
	if before, after, ok := strings.Cut(s, "."); ok {
		return before, after, true
	}
	return s, "", false
}

// Overlaps reports whether some name matches both p and q. It does not allocate.
func (p Pattern) Overlaps(q Pattern) bool {
	a, b := p.text, q.text
	if a == "" || b == "" {
		return false
	}

	for {
		x, aRest, aMore := cutSegment(a)
		y, bRest, bMore := cutSegment(b)
		if x == ">" || y == ">" {
			return true
		}

		// Like ">", a prefix that matches this segment also matches whatever follows in the other pattern.
		xMatchesRest := matchesPrefix(y, x) || y == "*" && isPrefix(x)
		yMatchesRest := matchesPrefix(x, y) || x == "*" && isPrefix(y)
		if xMatchesRest || yMatchesRest {
			return true
		}
		if x != y && x != "*" && y != "*" {
			return false
		}

		if !aMore || !bMore {
			return aMore == bMore
		}
		a, b = aRest, bRest
	}
}
