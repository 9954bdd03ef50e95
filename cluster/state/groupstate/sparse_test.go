package groupstate

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestSparse compares random changes with a map. Changing a copy does not change the original.
func TestSparse(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		var s, old *sparse[Attempt]
		e := new(edit)
		want, before := map[topic.Offset]Attempt{}, map[topic.Offset]Attempt{}
		offset := rapid.Map(rapid.Int64Range(0, 400), func(at int64) topic.Offset { return topic.Offset(at) })
		rt.Repeat(map[string]func(*rapid.T){
			"many in order": func(rt *rapid.T) {
				from := offset.Draw(rt, "from")
				for at := from; at < from+100; at++ {
					s = sparseWith(s, e, at, Attempt{Count: 1})
					want[at] = Attempt{Count: 1}
				}
			},
			"one": func(rt *rapid.T) {
				at, a := offset.Draw(rt, "at"), Attempt{Count: rapid.Uint64().Draw(rt, "count")}
				s = sparseWith(s, e, at, a)
				want[at] = a
			},
			"forget": func(rt *rapid.T) {
				from := offset.Draw(rt, "from")
				end := from + offset.Draw(rt, "count")/3
				s = sparseWithout(s, e, from, end)
				maps.DeleteFunc(want, func(at topic.Offset, _ Attempt) bool { return at >= from && at < end })
			},
			"copy": func(*rapid.T) { old, before, e = s, maps.Clone(want), new(edit) },
			"": func(rt *rapid.T) {
				checkSparse(rt, s, want)
				checkSparse(rt, old, before)
			},
		})
	})
}

func checkSparse(rt *rapid.T, s *sparse[Attempt], want map[topic.Offset]Attempt) {
	order := slices.Sorted(maps.Keys(want))
	var got []topic.Offset
	for at, a := range sparseFrom(s, 0) {
		if a != want[at] {
			rt.Fatalf("record %d has %v, want %v", at, a, want[at])
		}
		got = append(got, at)
	}

	if !slices.Equal(got, order) || s.len() != len(order) || s.size() != 40*len(order) {
		rt.Fatalf("%d records in %d bytes: %v, want %v", s.len(), s.size(), got, order)
	}

	for _, at := range []topic.Offset{0, 100, 399} {
		a, ok := sparseGet(s, at)
		if w, there := want[at]; ok != there || a != w {
			rt.Fatalf("record %d has %v", at, a)
		}
	}
}
