package topic_test

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The results of commands depend on matching, so Match and Set must agree with the definition. The names have empty
// segments, and end on both sides of SetDepth.
func TestSetMatchesWhatItsPatternsMatch(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		stem := strings.Repeat("a.", rapid.SampledFrom([]int{0, topic.SetDepth - 2, topic.SetDepth}).Draw(rt, "depth"))
		texts := func(inner, last []string) *rapid.Generator[string] {
			return rapid.Custom(func(rt *rapid.T) string {
				segments := rapid.SliceOfN(rapid.SampledFrom(inner), 0, 3).Draw(rt, "segments")
				segments = append(segments, rapid.SampledFrom(last).Draw(rt, "last"))
				return stem + strings.Join(segments, ".")
			}).Filter(func(text string) bool { return text != "" })
		}

		plain := []string{"a", "ab", ""}
		wild := append([]string{"*"}, plain...)
		list := rapid.SliceOfN(texts(wild, append([]string{">"}, wild...)), 0, 4).Draw(rt, "patterns")

		// Patterns that match nothing move the others across the end of the mask.
		unused := slices.Repeat([]string{"z"}, rapid.SampledFrom([]int{0, 62}).Draw(rt, "unused"))
		set := topic.NewSet(append(unused, list...))

		for _, name := range rapid.SliceOfN(texts(plain, plain), 50, 50).Draw(rt, "names") {
			want := false
			for _, p := range list {
				matches := modelMatch(strings.Split(p, "."), strings.Split(name, "."))
				if got := topic.Match(p, topic.Name(name)); got != matches {
					rt.Fatalf("%q on %q: got %v, want %v", p, name, got, matches)
				}
				want = want || matches
			}

			if got := set.Match(topic.Name(name)); got != want {
				rt.Fatalf("the set of %q on %q: got %v, want %v", list, name, got, want)
			}
		}
	})
}

func TestOnlyALateWildcardIsDeep(t *testing.T) {
	dots := strings.Repeat(".", topic.SetDepth)
	for pattern, want := range map[string]bool{
		"a" + dots[1:] + "*": false, "a.*" + dots + "x": false, "a" + dots + "x": false,
		"a" + dots + "*": true, "*" + dots + ">": true,
	} {
		if got := topic.IsDeep(pattern); got != want {
			t.Errorf("%s: got %v, want %v", pattern, got, want)
		}
	}
}
