package topic

import (
	"slices"
	"strings"
)

// Covered reports whether every name that q matches is matched by at least one of by. q must not be a prefix. The
// answer is exact, except that it ignores MaxBytes, and takes "", "." and ".." for names.
func Covered(q Pattern, by []Pattern) bool {
	rests := make([]string, 0, len(by))
	for _, p := range by {
		if p.text != "" {
			rests = append(rests, p.text)
		}
	}
	return q.text == "" || covered(q.text, rests)
}

// covered takes one segment off q and the patterns.
func covered(q string, by []string) bool {
	first, rest, more := cut(q)
	switch {
	case len(by) == 0 || slices.Contains(by, ">"):
		return len(by) > 0
	case first == ">":
		return covered("*", by) && covered("*.>", by)
	}

	for _, witness := range witnesses(first, by) {
		var next []string
		ends := false
		for _, p := range by {
			if seg, pRest, pMore := cut(p); seg != witness && seg != "*" {
				continue
			} else if pMore {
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

// fresh stands for a segment that no pattern spells, so that only a wildcard matches it.
const fresh = "*"

// witnesses returns texts for a segment of a query. If names with each of them are covered, all are. It leaves out
// those that a prefix among the patterns covers, whatever follows.
func witnesses(segment string, by []string) []string {
	prefixes := slices.DeleteFunc(slices.Clone(by), func(p string) bool {
		first, _, _ := cut(p)
		return !isPrefix(first)
	})

	switch {
	case segment != "*" && slices.ContainsFunc(prefixes, func(p string) bool { return begins(segment, p) }):
		return nil
	case segment != "*":
		return []string{segment}
	}

	if list, finite := outside("", prefixes); finite {
		return list
	}
	return []string{fresh}
}

// outside lists the segments that begin with start and with none of the prefixes, if their number is finite.
func outside(start string, prefixes []string) (list []string, finite bool) {
	if slices.Contains(prefixes, start+"*") {
		return nil, true
	}

	prefixes = slices.DeleteFunc(slices.Clone(prefixes), func(p string) bool { return !strings.HasPrefix(p, start) })
	if len(prefixes) == 0 {
		return nil, false
	}

	list = []string{start}
	for c := range byte(128) {
		if plain(c) {
			longer, finite := outside(start+string(c), prefixes)
			if !finite {
				return nil, false
			}
			list = append(list, longer...)
		}
	}

	return list, true
}
