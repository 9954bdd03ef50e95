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
func (v *topicView) lookUpPatterns(patterns []string) (matching []*Topic, ok bool) {
	for _, pattern := range patterns {
		candidates, few := v.candidatesFor(pattern)
		if !few {
			return nil, false
		}

		for _, t := range candidates {
			if topic.Match(pattern, t.Name) {
				matching = append(matching, t)
			}
		}
	}

	slices.SortFunc(matching, func(a, b *Topic) int { return cmp.Compare(a.Name, b.Name) })
	return slices.Compact(matching), true
}

// candidatesFor returns the topics that share a rare segment with a pattern, if it has one.
func (v *topicView) candidatesFor(pattern string) (candidates []*Topic, few bool) {
	for hash := range segmentHashes(pattern) {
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
	}
	return nil, false
}

// TopicsOf yields the topics that a group consumes, by name, until yield returns false.
func (v *topicView) TopicsOf(s *GroupSpec, yield func(*Topic) bool) {
	v.TopicsMatching(s.Topics, func(t *Topic) bool { return strings.HasPrefix(string(t.Name), "$") || yield(t) })
}

// TopicsMatching yields the topics that one of the patterns matches, by name, until yield returns false.
func (v *topicView) TopicsMatching(patterns []string, yield func(*Topic) bool) {
	if names, ok := literals(patterns); ok {
		for _, name := range names {
			if t, exists := v.Topic(name); exists && !yield(t) {
				return
			}
		}
		return
	}

	if matching, ok := v.lookUpPatterns(patterns); ok {
		slices.Values(matching)(yield)
		return
	}

	// Visit only the names with the patterns' common prefix, so that the topics of other tenants cost nothing. Topics
	// excludes its starting name, so the walk starts one byte short of the prefix.
	prefix := commonPrefix(patterns)
	v.Topics(prefix[:max(len(prefix)-1, 0)], func(t *Topic) bool {
		if !strings.HasPrefix(string(t.Name), prefix) {
			return string(t.Name) < prefix
		}

		matches := func(pattern string) bool { return topic.Match(pattern, t.Name) }
		return !slices.ContainsFunc(patterns, matches) || yield(t)
	})
}
