package topic

import (
	"slices"
	"strings"
)

// Covered reports whether every name that q matches is matched by at least one pattern of by. q must not be a prefix
// pattern (see OrPrefix). The answer is exact, except that it ignores MaxBytes, and treats "", "." and ".." as valid
// names.
func Covered(q Pattern, by []Pattern) bool {
	rests := make([]string, 0, len(by))
	for _, p := range by {
		if p.text != "" {
			rests = append(rests, p.text)
		}
	}
	return q.text == "" || covered(q.text, rests)
}

// covered is Covered for the texts of patterns. It compares their first segments, and recurses on the rest.
func covered(q string, by []string) bool {
	first, rest, more := cutSegment(q)
	switch {
	case len(by) == 0 || slices.Contains(by, ">"):
		return len(by) > 0
	case first == ">":
		// ">" stands for exactly one segment, or for more. Different patterns may cover the two cases.
		return covered("*", by) && covered("*.>", by)
	}

	// A wildcard stands for endlessly many segments, but checking a few representatives is enough.
	for _, value := range representatives(first, by) {
		var next []string // the rests of the patterns that match this segment and go on
		ends := false     // a pattern matches this segment and ends with it
		for _, p := range by {
			seg, pRest, pMore := cutSegment(p)
			if seg != value && seg != "*" {
				continue
			}

			if pMore {
				next = append(next, pRest)
			} else {
				ends = true
			}
		}

		if more && !covered(rest, next) || !more && !ends {
			return false
		}
	}

	return true
}

// otherSegment stands for a segment that no pattern spells out, so that only a wildcard matches it.
const otherSegment = "*"

// representatives returns the values to check for one segment of a query: if the names with each of them are covered,
// all names are. It leaves out values that a prefix pattern matches, because that covers whatever follows.
func representatives(segment string, by []string) []string {
	prefixes := slices.DeleteFunc(slices.Clone(by), func(p string) bool {
		first, _, _ := cutSegment(p)
		return !isPrefix(first)
	})

	switch {
	case segment != "*" && slices.ContainsFunc(prefixes, func(p string) bool { return matchesPrefix(segment, p) }):
		return nil
	case segment != "*":
		return []string{segment}
	}

	// Usually the prefixes leave endlessly many segments, so the patterns cannot spell them all out. If they leave only a
	// finite number, each one has to be checked.
	if list, finite := unmatchedSegments("", prefixes); finite {
		return list
	}
	return []string{otherSegment}
}

// unmatchedSegments lists the segments that begin with start and match none of the prefix patterns. finite is false if
// there are endlessly many.
func unmatchedSegments(start string, prefixes []string) (list []string, finite bool) {
	if slices.Contains(prefixes, start+"*") {
		return nil, true
	}

	// Only longer prefixes can still match. Without one, every continuation of start is unmatched.
	prefixes = slices.DeleteFunc(slices.Clone(prefixes), func(p string) bool { return !strings.HasPrefix(p, start) })
	if len(prefixes) == 0 {
		return nil, false
	}

	list = []string{start}
	for c := range byte(128) {
		if isNameByte(c) {
			longer, finite := unmatchedSegments(start+string(c), prefixes)
			if !finite {
				return nil, false
			}
			list = append(list, longer...)
		}
	}

	return list, true
}
