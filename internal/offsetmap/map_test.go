package offsetmap_test

import (
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/internal/offsetmap"
)

// TestMap applies the same operations to a Map and to a built-in map.
func TestMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var r offsetmap.Map[int]
		model := map[offsetmap.Key]int{}
		place := rapid.Custom(func(t *rapid.T) offsetmap.Key {
			return offsetmap.Key{ID: rapid.Uint64Range(1, 2).Draw(t, "id"),
				Offset: rapid.Int64Range(0, 70).Draw(t, "offset")}
		})

		t.Repeat(map[string]func(*rapid.T){
			"set": func(t *rapid.T) {
				p, v := place.Draw(t, "place"), rapid.Int().Draw(t, "value")
				if _, had := model[p]; r.Set(p.ID, p.Offset, v) == had {
					t.Fatalf("%v had a value: %t", p, had)
				}
				model[p] = v
			},
			"delete": func(t *rapid.T) {
				p := place.Draw(t, "place")
				r.Delete(p.ID, p.Offset)
				delete(model, p)
			},
			"delete even ones": func(*rapid.T) {
				for p, v := range r.All() {
					if *v%2 == 0 {
						r.Delete(p.ID, p.Offset)
					}
				}
				maps.DeleteFunc(model, func(_ offsetmap.Key, v int) bool { return v%2 == 0 })
			},
			"": func(t *rapid.T) {
				p := place.Draw(t, "place")
				v, ok := model[p]
				if got := r.Get(p.ID, p.Offset); (got != nil) != ok || ok && *got != v {
					t.Fatalf("%v has %v, want %d, %t", p, got, v, ok)
				}

				all := map[offsetmap.Key]int{}
				for p, v := range r.All() {
					all[p] = *v
				}

				if !maps.Equal(all, model) || r.Len() != len(model) {
					t.Fatalf("%d values %v, want %v", r.Len(), all, model)
				}
			},
		})
	})
}
