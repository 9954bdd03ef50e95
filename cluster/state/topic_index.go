package state

import (
	"cmp"
	"hash/fnv"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// indexedSegments is how many segments of each name topicView.topicsBySegment has.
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

func (v *topicView) indexTopic(t *Topic) {
	if IsHidden(t.Name) {
		return
	}

	for hash := range segmentHashes(string(t.Name)) {
		btree.Set(&v.topicsBySegment, pairKey(hash, uint64(t.Incarnation)), t)
	}
}

func (v *topicView) unindexTopic(t *Topic) {
	for hash := range segmentHashes(string(t.Name)) {
		btree.Delete(&v.topicsBySegment, pairKey(hash, uint64(t.Incarnation)))
	}
}

// lookUpPatterns returns the topics that match, by name. ok is false unless each pattern has a segment that only a few
// topics have, as "*.eu7.>" does. The caller must then walk through the names.
func (v *topicView) lookUpPatterns(patterns []string, steps *int) (matching []*Topic, ok bool) {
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

	slices.SortFunc(matching, compareNames)
	return slices.Compact(matching), true
}

func compareNames(a, b *Topic) int { return cmp.Compare(a.Name, b.Name) }

// candidatesFor returns the topics that share a rare segment with a pattern, if it has one.
func (v *topicView) candidatesFor(pattern string, steps *int) (candidates []*Topic, few bool) {
	// Later segments tend to be rarer, so they are tried first.
	for _, hash := range slices.Backward(slices.Collect(segmentHashes(pattern))) {
		candidates = candidates[:0]
		last := pairKey(hash, math.MaxUint64)

		for key, t := range btree.Entries(&v.topicsBySegment, pairKey(hash, 0)) {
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
func (v *topicView) TopicsOf(s *GroupSpec, yield func(*Topic) bool) {
	v.TopicsWithin(s, new(math.MaxInt), yield)
}

// TopicsWithin is TopicsOf with a limit on its work. It takes one of the steps for each pattern, and for each topic
// that it looks at, even if that does not match. yield may take steps, too. If too few are left, it stops, and steps is
// negative.
func (v *topicView) TopicsWithin(s *GroupSpec, steps *int, yield func(*Topic) bool) {
	v.search(s.Topics, steps, func(t *Topic) bool { return isInternal(t.Name) || yield(t) })
}

// isInternal reports whether a topic is one of the broker's own, which no group consumes.
func isInternal(name topic.Name) bool { return strings.HasPrefix(string(name), "$") }

// TopicsMatching yields the topics that one of the patterns matches, by name, until yield returns false.
func (v *topicView) TopicsMatching(patterns []string, yield func(*Topic) bool) {
	v.search(patterns, new(math.MaxInt), yield)
}

// search is TopicsMatching with the steps of TopicsWithin.
func (v *topicView) search(patterns []string, steps *int, yield func(*Topic) bool) {
	*steps -= len(patterns)
	if *steps < 0 {
		return
	}

	if names, ok := literals(patterns); ok {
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
	v.Topics(prefix[:max(len(prefix)-1, 0)], func(t *Topic) bool {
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
