package topicstate

import (
	"cmp"
	"hash/fnv"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// indexedSegments is how many segments of each name TopicView.topicsBySegment has.
	indexedSegments = 4

	// candidatesMax is how many topics may share a segment for the index to be used. They must be sorted first, which is
	// wasted on a caller that stops early.
	candidatesMax = 128

	// commonSegmentSteps is the cost of finding out that a segment has too many topics, in the steps of TopicsWithin.
	commonSegmentSteps = 8
)

// segmentHashes yields a hash of the position and the text of each indexed segment, except for wildcards.
func segmentHashes(nameOrPattern string) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		position := byte(0)
		for segment := range strings.SplitSeq(nameOrPattern, ".") {
			hash := fnv.New64a()
			hash.Write([]byte{position})
			hash.Write([]byte(segment))
			if !strings.ContainsAny(segment, "*>") && !yield(hash.Sum64()) {
				return
			}

			position++
			if position == indexedSegments {
				return
			}
		}
	}
}

func (v *TopicView) indexTopic(t *Topic) {
	if IsHidden(t.Name) {
		return
	}

	for hash := range segmentHashes(string(t.Name)) {
		btree.Set(&v.topicsBySegment, field.PairKey(hash, uint64(t.Incarnation)), t)
	}
}

func (v *TopicView) unindexTopic(t *Topic) {
	for hash := range segmentHashes(string(t.Name)) {
		btree.Delete(&v.topicsBySegment, field.PairKey(hash, uint64(t.Incarnation)))
	}
}

// lookUpPatterns returns the topics that match, by name. ok is false unless each pattern has a segment that only a few
// topics have, as "*.eu7.>" does. The caller must then walk through the names.
func (v *TopicView) lookUpPatterns(patterns []string, steps *int) (matching []*Topic, ok bool) {
	for _, pattern := range patterns {
		candidates, few := v.candidatesFor(pattern, steps)
		*steps -= len(candidates)
		if !few || *steps < 0 {
			return nil, false
		}

		for _, t := range candidates {
			if topic.Match(pattern, t.Name) {
				matching = append(matching, t)
			}
		}
	}

	slices.SortFunc(matching, CompareNames)
	return slices.Compact(matching), true
}

// CompareNames orders topics by name.
func CompareNames(a, b *Topic) int { return cmp.Compare(a.Name, b.Name) }

// candidatesFor returns the topics that share a rare segment with a pattern, if it has one.
func (v *TopicView) candidatesFor(pattern string, steps *int) (candidates []*Topic, few bool) {
	// Later segments tend to be rarer, so they are tried first.
	for _, hash := range slices.Backward(slices.Collect(segmentHashes(pattern))) {
		candidates = candidates[:0]
		last := field.PairKey(hash, math.MaxUint64)

		for key, t := range btree.Entries(&v.topicsBySegment, field.PairKey(hash, 0)) {
			if key > last || len(candidates) > candidatesMax {
				break
			}
			candidates = append(candidates, t)
		}

		if len(candidates) <= candidatesMax {
			return candidates, true
		}
		*steps -= commonSegmentSteps
	}
	return nil, false
}

// TopicsOf yields the topics that a group consumes, by name, until yield returns false.
func (v *TopicView) TopicsOf(s *protocol.GroupSpec, yield func(*Topic) bool) {
	v.TopicsWithin(s, new(math.MaxInt), yield)
}

// TopicsWithin is TopicsOf with a limit on its work. It takes one of the steps for each pattern, and for each topic
// that it looks at, even if that does not match. yield may take steps, too. If too few are left, it stops, and steps is
// negative.
func (v *TopicView) TopicsWithin(s *protocol.GroupSpec, steps *int, yield func(*Topic) bool) {
	v.search(s.Topics, "", steps, func(t *Topic) bool { return IsInternal(t.Name) || yield(t) })
}

// TopicsMatching yields the topics that one of the patterns matches, by name, until yield returns false.
func (v *TopicView) TopicsMatching(patterns []string, yield func(*Topic) bool) {
	v.search(patterns, "", new(math.MaxInt), yield)
}

// TopicsMatchingAfter is TopicsMatching for the names after from.
func (v *TopicView) TopicsMatchingAfter(patterns []string, from string, yield func(*Topic) bool) {
	v.search(patterns, from, new(math.MaxInt), func(t *Topic) bool { return string(t.Name) <= from || yield(t) })
}

// search is TopicsMatching with the steps of TopicsWithin. It may skip the names up to from.
func (v *TopicView) search(patterns []string, from string, steps *int, yield func(*Topic) bool) {
	*steps -= len(patterns)
	if *steps < 0 {
		return
	}

	if names, ok := Literals(patterns); ok {
		for _, name := range names {
			if t, exists := v.Topic(name); exists && !yield(t) {
				return
			}
		}
		return
	}

	if matching, ok := v.lookUpPatterns(patterns, steps); ok {
		slices.Values(matching)(yield)
		return
	}

	// Visit only the names with the patterns' common prefix, so that the topics of other tenants cost nothing. Topics
	// excludes its starting name, so the walk starts one byte short of the prefix.
	prefix := commonPrefix(patterns)
	set := topic.NewSet(patterns)
	v.Topics(max(from, prefix[:max(len(prefix)-1, 0)]), func(t *Topic) bool {
		*steps--
		switch {
		case *steps < 0:
			return false
		case !strings.HasPrefix(string(t.Name), prefix):
			return string(t.Name) < prefix
		}
		return !set.Match(t.Name) || yield(t)
	})
}

// commonPrefix returns a prefix of every name that the patterns match.
func commonPrefix(patterns []string) string {
	// A prefix of both the lowest and the highest pattern is a prefix of all patterns.
	first := slices.Min(patterns)
	last := slices.Max(patterns)

	n := 0
	for n < len(first) && n < len(last) && first[n] == last[n] {
		if first[n] == '*' || first[n] == '>' {
			break
		}
		n++
	}
	return strings.TrimSuffix(first[:n], ".")
}

// Literals returns the names, sorted, if no pattern has a wildcard.
func Literals(patterns []string) ([]topic.Name, bool) {
	names := make([]topic.Name, 0, len(patterns))
	for _, p := range patterns {
		if !topic.IsName(p) {
			return nil, false
		}
		names = append(names, topic.Name(p))
	}
	slices.Sort(names)
	return names, true
}
