package btree_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/btree"
)

// A map is the model. Frozen copies must keep their entries, whatever happens to the tree afterwards.
func TestBulkDeletionsAgreeWithAMap(t *testing.T) {
	const keys = 5000
	random := rand.New(rand.NewPCG(1, 2))

	var tree btree.Tree[int, int]
	model := map[int]int{}
	copies := map[*btree.Tree[int, int]]map[int]int{&tree: model}

	for round := range 200 {
		for range random.IntN(1000) {
			key := random.IntN(keys)
			btree.Set(&tree, key, key)
			model[key] = key
		}

		if random.IntN(2) == 0 {
			btree.Freeze(&tree)
			copies[new(tree)] = maps.Clone(model)
		}

		divisor := 1 + random.IntN(3)
		drop := func(value int) bool { return value%divisor == 0 }
		first, last := random.IntN(keys), random.IntN(keys)
		if round%10 == 0 {
			first, last = 0, keys
			btree.DeleteFunc(&tree, drop)
		} else {
			btree.DeleteBetween(&tree, first, last, func(_, value int) bool { return drop(value) })
		}
		maps.DeleteFunc(model, func(key, value int) bool { return first <= key && key <= last && drop(value) })

		for range 50 {
			key := random.IntN(keys)
			btree.Delete(&tree, key)
			delete(model, key)
		}
	}

	for got, want := range copies {
		if btree.Len(got) != len(want) || !slices.Equal(slices.Collect(btree.All(got)), slices.Sorted(maps.Values(want))) {
			t.Fatalf("a tree with %d entries differs from its model with %d", btree.Len(got), len(want))
		}
		for key := range want {
			if _, ok := btree.Get(got, key); !ok {
				t.Fatalf("the key %d is not found", key)
			}
		}
	}
}
