package topic

import (
	"fmt"
	"strings"
)

// SetDepth is how many leading segments of its patterns a Set compares all at once. A pattern with a wildcard after
// them is compared on its own, and so costs as much as with Match.
const SetDepth = 16

// setWidth is how many patterns fit into a mask.
const setWidth = 64

// Set matches a name against many patterns in one pass over its segments. Up to 64 patterns cost about as much as
// one, unless they are IsDeep. Any number of goroutines may use a Set.
//
// Each pattern is one bit of a mask, and each segment of the name clears the bits of the patterns that it contradicts.
// This is the bit-parallel matching of Baeza-Yates and Gonnet (1992), with segments in place of characters.
type Set struct {
	levels []level           // by the position of the segment
	rests  map[string]uint64 // the patterns with more than SetDepth segments, by the text after those
	others []string          // the patterns that have no bit
}

// level says what the patterns of a Set want at one position. Each value is a mask of patterns.
type level struct {
	texts map[string]uint64 // the patterns that have this text here
	star  uint64            // those that have '*' here
	tail  uint64            // those that have '>' here
	last  uint64            // those that end here
}

// NewSet returns the Set of some patterns that ParsePattern has accepted.
func NewSet(patterns []string) *Set {
	s := &Set{}
	for i, pattern := range patterns {
		if i < setWidth && !IsDeep(pattern) {
			s.add(pattern, 1<<i)
		} else {
			s.others = append(s.others, pattern)
		}
	}

	return s
}

// IsDeep reports whether a pattern has a wildcard after its first SetDepth segments.
func IsDeep(pattern string) bool {
	lastWildcard := strings.LastIndexAny(pattern, "*>")
	return lastWildcard >= 0 && strings.Count(pattern[:lastWildcard], ".") >= SetDepth
}

// CheckDepth returns a *SyntaxError for a pattern that IsDeep. Every pattern that a client asks a broker to keep must
// pass, because the broker matches it against all topics again and again.
func CheckDepth(pattern string) error {
	if !IsDeep(pattern) {
		return nil
	}
	return &SyntaxError{What: "pattern", Input: clip(pattern),
		Reason: fmt.Sprintf("can have wildcards only in its first %d segments; shorten it, or name its topics", SetDepth)}
}

func (s *Set) add(pattern string, bit uint64) {
	for depth := range SetDepth {
		if depth == len(s.levels) {
			s.levels = append(s.levels, level{texts: map[string]uint64{}})
		}
		at := &s.levels[depth]

		segment, rest, more := cutSegment(pattern)
		switch segment {
		case ">":
			at.tail |= bit
		case "*":
			at.star |= bit
		default:
			at.texts[segment] |= bit
		}

		if !more {
			at.last |= bit
			return
		}
		pattern = rest
	}

	if s.rests == nil {
		s.rests = map[string]uint64{}
	}
	s.rests[pattern] |= bit
}

// Match reports whether any of the patterns matches n. It does not allocate.
func (s *Set) Match(n Name) bool {
	for _, pattern := range s.others {
		if Match(pattern, n) {
			return true
		}
	}
	if n == "" {
		return false
	}

	name := string(n)
	possible := ^uint64(0)
	for depth := range s.levels {
		at := &s.levels[depth]
		if possible&at.tail != 0 {
			return true
		}

		segment, rest, more := cutSegment(name)
		possible &= at.star | at.texts[segment]
		if !more {
			return possible&at.last != 0
		}

		possible &^= at.last
		if possible == 0 {
			return false
		}
		name = rest
	}

	return possible&s.rests[name] != 0
}
