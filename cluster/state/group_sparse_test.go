package state_test

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestSparse compares random changes with a map. Changing a copy does not change the original.
func TestSparse(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		var none state.Sparse
		s, old := none.Copy(), none.Copy()
		want, before := map[topic.Offset]state.Attempt{}, map[topic.Offset]state.Attempt{}
		offset := rapid.Map(rapid.Int64Range(0, 400), func(at int64) topic.Offset { return topic.Offset(at) })
		rt.Repeat(map[string]func(*rapid.T){
			"many in order": func(rt *rapid.T) {
				from := offset.Draw(rt, "from")
				for at := from; at < from+100; at++ {
					s.With(at, state.Attempt{Count: 1})
					want[at] = state.Attempt{Count: 1}
				}
			},
			"one": func(rt *rapid.T) {
				at, a := offset.Draw(rt, "at"), state.Attempt{Count: rapid.Uint64().Draw(rt, "count")}
				s.With(at, a)
				want[at] = a
			},
			"forget": func(rt *rapid.T) {
				from := offset.Draw(rt, "from")
				end := from + offset.Draw(rt, "count")/3
				s.Without(from, end)
				maps.DeleteFunc(want, func(at topic.Offset, _ state.Attempt) bool { return at >= from && at < end })
			},
			"copy": func(*rapid.T) { old, before, s = s, maps.Clone(want), s.Copy() },
			"": func(rt *rapid.T) {
				checkSparse(rt, &s, want)
				checkSparse(rt, &old, before)
			},
		})
	})
}

func checkSparse(rt *rapid.T, s *state.Sparse, want map[topic.Offset]state.Attempt) {
	order := slices.Sorted(maps.Keys(want))
	var got []topic.Offset
	for at, a := range s.All() {
		if a != want[at] {
			rt.Fatalf("record %d has %v, want %v", at, a, want[at])
		}
		got = append(got, at)
	}

	if !slices.Equal(got, order) || s.Len() != len(order) || s.Bytes() != 40*len(order) {
		rt.Fatalf("%d records in %d bytes: %v, want %v", s.Len(), s.Bytes(), got, order)
	}

	for _, at := range []topic.Offset{0, 100, 399} {
		a, ok := s.Get(at)
		if w, there := want[at]; ok != there || a != w {
			rt.Fatalf("record %d has %v", at, a)
		}
	}
}
